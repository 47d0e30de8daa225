package node_test

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"github.com/zeebo/blake3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
)

// helloModule is an http-wasm handler that responds with "hello". A real program would read a .wasm file.
const helloModule = "0061736d0100000001100360037f7f7f006000017e60027f7f00021b010c687474705f68616e646c65720a77726974655f626f64790000" +
	"03030201020503010001072d03066d656d6f727902000e68616e646c655f7265717565737400010f68616e646c655f726573706f6e7365" +
	"00020a11020c00410141004105100042000b02000b0b0b010041000b0568656c6c6f"

// This example creates a cluster of one node, deploys a function to it and calls the function. To deploy to a node that
// is already running on this machine, use [admin.NewSocketClient] in place of n.Client.
//
// A node compiles modules in a child process. Set [node.Config].Admit to {"perigee", "admit"}, unless your program passes
// the argument "admit" on to runtime.AdmitMain, as this package's tests do.
func Example_deploy() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	dir, err := os.MkdirTemp("", "perigee")
	check(err)
	defer os.RemoveAll(dir)

	// Create the cluster, and start its node.
	cluster, err := node.Found(node.FoundConfig{Dir: node.Dir(dir), Region: "fra", Domain: "example.com"})
	check(err)
	n, err := node.New(node.Config{Dir: node.Dir(dir), Listen: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)})
	check(err)
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	stopped := make(chan error)
	go func() { stopped <- n.Run(ctx) }()
	defer func() {
		stop()
		check(<-stopped)
	}()

	operator, err := admin.NewUserClient(n.Client(), cluster.Operator, cluster.Genesis)
	check(err)
	for status := (admin.Status{}); !status.Ready; time.Sleep(10 * time.Millisecond) {
		status, _ = operator.Status(ctx) // it fails until the node listens
		check(ctx.Err())
	}

	// A bundle is a tar file with exactly these headers, and its BLAKE3 digest names it.
	module, err := hex.DecodeString(helloModule)
	check(err)
	var bundle bytes.Buffer
	archive := tar.NewWriter(&bundle)
	check(archive.WriteHeader(&tar.Header{Name: "perigee/handler.wasm", Size: int64(len(module)), Mode: 0o644, Format: tar.FormatUSTAR}))
	_, err = archive.Write(module)
	check(err)
	check(archive.Close())

	manifest := &perigee.Manifest{
		Name:   "greeter",
		Wasm:   "hello.wasm",
		Limits: perigee.Limits{Memory: perigee.DefaultMemory, Timeout: perigee.DefaultTimeout},
	}
	_, err = operator.Deploy(ctx, manifest, blake3.Sum256(bundle.Bytes()), perigee.Bytes(bundle.Len()), &bundle, nil)
	check(err)

	response := httptest.NewRecorder()
	n.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://greeter.example.com/", nil))
	fmt.Println(response.Code, response.Body)
	// Output: 200 hello
}
