// Command components compares Perigee with `wasmtime serve` on the components in examples/. It counts differing
// responses, measures throughput with wrk, and times a second deploy with the same toolchain. Run it with `make
// bench-components`; bench/README.md explains the output.
//
// A JavaScript request takes 0.6 to 0.8 ms of CPU time in Perigee and 1.0 ms in wasmtime, which spends half of
// that allocating memory. Python takes 1.5 to 2 ms and 4.4 ms. Guest code accounts for more than half of
// Perigee's time, because wazero generates slower code than wasmtime. Huge pages and Python's gc.freeze() made
// no difference. Calling the JavaScript handler once at startup helps slightly.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/freeport"
)

const measurementRounds = 7

// examples lists the directories in examples/ to compare.
var examples = []struct {
	name   string
	engine bool // the component embeds a language engine, so its performance is measured too
}{{"rust", false}, {"c", false}, {"js", true}, {"python", true}}

func main() {
	log.SetFlags(0)
	ip := flag.String("ip", "127.0.0.1", "IP address for the servers to listen on")
	flag.Parse()
	if err := measure(context.Background(), *ip); err != nil {
		log.Fatal(err)
	}
}

func measure(ctx context.Context, ip string) error {
	dir, err := os.MkdirTemp("../bin", "components-") // hard links require the same file system as the components
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	addr, err := freeport.Addr(ip)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	node, err := serve.StartNode(ctx, dir, addr)
	defer func() {
		cancel()
		if node != nil {
			_ = node.Process.Wait() // always reports that the process was killed
		}
	}()
	if err != nil {
		return err
	}
	different, asked := 0, 0
	for _, e := range examples {
		wasm, err := buildExample(ctx, filepath.Join("../examples", e.name))
		if err != nil {
			log.Printf("skipping examples/%s: %v", e.name, err)
			continue
		}
		if err := node.Deploy(ctx, e.name, wasm); err != nil {
			return err
		}
		n, of, err := compareWithWasmtime(ctx, node, ip, e.name, wasm, e.engine)
		if err != nil {
			return fmt.Errorf("%s: %w", e.name, err)
		}
		different, asked = different+n, asked+of
		if e.engine {
			if err := measureSecondDeploy(ctx, node, e.name, wasm); err != nil {
				return fmt.Errorf("deploy another function like %s: %w", e.name, err)
			}
		}
	}
	fmt.Printf("oracle_requests %d\noracle_differences %d\n", asked, different)
	return nil
}

// buildExample runs the build command in an example's manifest.
func buildExample(ctx context.Context, dir string) (wasm string, err error) {
	m, err := bundle.LoadManifest(dir)
	if err != nil {
		return "", err
	}
	c := exec.CommandContext(ctx, "sh", "-c", m.Build)
	c.Dir = dir
	return filepath.Join(dir, m.Wasm), serve.Run(c)
}

// compareWithWasmtime sends the corpus to Perigee and wasmtime. It optionally measures throughput too.
func compareWithWasmtime(ctx context.Context, node *serve.Node, ip, name, wasm string, measureThroughput bool) (different, total int, err error) {
	addr, err := freeport.Addr(ip)
	if err != nil {
		return 0, 0, err
	}
	ctx, cancel := context.WithCancel(ctx)
	wasmtime, err := serve.StartWasmtime(ctx, wasm, addr)
	if err != nil {
		cancel()
		return 0, 0, err
	}
	defer func() {
		cancel()
		_ = wasmtime.Wait() // always reports that the process was killed
	}()
	host := name + ".test"
	if err := errors.Join(serve.Await(ctx, addr, host, "/items"), serve.Await(ctx, node.Addr, host, "/items")); err != nil {
		return 0, 0, err
	}
	for _, q := range testRequests() {
		theirs, err := q.send(addr, host)
		if err != nil {
			return 0, 0, fmt.Errorf("wasmtime, %s %.40s: %w", q.method, q.path, err)
		}
		ours, err := q.send(node.Addr, host)
		total++
		if err != nil || !sameResponse(ours, theirs) {
			different++
			log.Printf("%s: %s %.40s %.20q: %d %.100q, %v; wasmtime: %d %.100q", name, q.method, q.path, q.body, ours.status, ours.headersAndBody, err, theirs.status, theirs.headersAndBody)
		}
	}
	if !measureThroughput {
		return different, total, nil
	}
	var perigee, other []serve.Sample
	for range measurementRounds {
		for _, s := range []struct {
			addr  string
			taken *[]serve.Sample
		}{{node.Addr, &perigee}, {addr, &other}} {
			one, err := serve.Load(ctx, s.addr, host, "/items", 8)
			if err != nil {
				return 0, 0, err
			}
			*s.taken = append(*s.taken, one)
		}
	}
	fmt.Printf("%s_per_s %.0f\n%s_vs_wasmtime_serve %.2f\n", name, serve.Median(perigee, serve.Sample.PerSecond), name, serve.MedianRatio(perigee, other, serve.Sample.PerSecond))
	return different, total, nil
}

// measureSecondDeploy deploys a slightly modified program and prints the time until it responds.
func measureSecondDeploy(ctx context.Context, node *serve.Node, name, wasm string) error {
	b, err := os.ReadFile(wasm)
	if err != nil {
		return err
	}
	other := filepath.Join(filepath.Dir(wasm), "second.wasm")
	if err := os.WriteFile(other, bytes.ReplaceAll(b, []byte("vase"), []byte("bowl")), 0o600); err != nil {
		return err
	}
	defer os.Remove(other)
	start, deployed := time.Now(), make(chan error, 1)
	go func() { deployed <- node.Deploy(ctx, name+"-second", other) }()
	if err := serve.Await(ctx, node.Addr, name+"-second.test", "/items"); err != nil {
		return errors.Join(err, <-deployed)
	}
	fmt.Printf("%s_second_deploy_s %.2f\n", name, time.Since(start).Seconds())
	got, err := request{method: http.MethodGet, path: "/items"}.send(node.Addr, name+"-second.test")
	if err == nil && !strings.Contains(got.headersAndBody, "bowl") {
		err = fmt.Errorf("unexpected response %q", got.headersAndBody)
	}
	return errors.Join(err, <-deployed)
}
