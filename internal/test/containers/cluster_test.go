package containers

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

const patience = 5 * time.Minute

// cluster is a `perigee dev` whose gateway is in fra, and whose containers run in wdc.
type cluster struct {
	node    launch.Node
	gateway string
}

func startCluster(t *testing.T) cluster {
	program := os.Getenv("PERIGEE_LANGUAGES")
	if program == "" {
		t.Skip("very long test: run `make test-languages`")
	}
	gateway, err := freeport.Addr("127.0.0.1")
	must(t, err)
	c := cluster{launch.Node{Program: program, Dir: t.TempDir()}, gateway}
	first := c.example(t, "ruby", "ruby") // dev needs a project, and this one has no build
	first.editManifest(`name = .*`, "name = 'first'")
	dev := c.node.Command(context.Background(), "dev", "--regions", "fra,wdc", "--port", "0", "--listen", gateway, first.dir)
	dev.Stdout, dev.Stderr = t.Output(), t.Output()
	process, err := launch.Start(dev)
	must(t, err)
	t.Cleanup(func() { must(t, process.Stop(patience)) })
	must(t, process.Await(t.Context(), patience, func(ctx context.Context) error {
		_, err := c.node.Run(ctx, "--context", "dev", "invoke", "first")
		return err
	}))
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// app is a copy of an example.
type app struct {
	cluster
	t         *testing.T
	name, dir string
}

// example copies an example, replaces its image with one of base.sh, and pins it to wdc.
func (c cluster) example(t *testing.T, name, base string) app {
	a := app{c, t, name, t.TempDir()}
	must(t, os.CopyFS(a.dir, os.DirFS(filepath.Join("../../../examples/containers", name))))
	build := exec.CommandContext(t.Context(), "./base.sh", base)
	build.Stderr = t.Output()
	layout, err := build.Output()
	must(t, err)
	a.editManifest(`(?m)^image .*`, fmt.Sprintf("image = %q", "oci:"+strings.TrimSpace(string(layout))))
	a.editManifest(`\z`, "[placement]\npin = ['wdc']\n")
	return a
}

func (a app) editManifest(pattern, replacement string) {
	file := filepath.Join(a.dir, "perigee.toml")
	text, err := os.ReadFile(file)
	must(a.t, err)
	must(a.t, os.WriteFile(file, regexp.MustCompile(pattern).ReplaceAllLiteral(text, []byte(replacement)), 0o600))
}

func (a app) run(args ...string) (string, error) {
	return a.node.Run(a.t.Context(), append([]string{"--context", "dev"}, args...)...)
}

func (a app) deploy(flags ...string) error {
	_, err := a.run(append([]string{"deploy", a.dir, "--timeout", patience.String()}, flags...)...)
	return err
}

// send returns a response with its body read. It is a GET request if body is empty.
func (a app) send(path, body string) (*http.Response, string, error) {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequestWithContext(a.t.Context(), method, "http://"+a.gateway+path, strings.NewReader(body))
	if err != nil {
		return nil, "", err
	}
	r.Host = a.name + ".localhost"
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	return resp, string(got), err
}

// expect checks the status and a part of the body of a GET request. A successful one must have crossed the regions.
func (a app) expect(path string, status int, want string) {
	a.t.Helper()
	resp, body, err := a.send(path, "")
	if err != nil {
		a.t.Errorf("GET %s: %v", path, err)
		return
	}
	receipt := resp.Header.Get("Perigee-Receipt")
	if resp.StatusCode != status || !strings.Contains(body, want) || status == http.StatusOK && !strings.Contains(receipt, "entry=fra, region=wdc") {
		a.t.Errorf("GET %s: got %d %.500q (%s), want %d %q", path, resp.StatusCode, body, receipt, status, want)
	}
}

func (a app) expectLog(want string) {
	a.t.Helper()
	poll.NoError(a.t, time.Minute, "a log line with "+want, func() error {
		log, err := a.run("logs", a.name)
		if err == nil && !strings.Contains(log, want) {
			err = fmt.Errorf("the log is:\n%s", log)
		}
		return err
	})
}
