package containers

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

const patience = 5 * time.Minute

// cluster is a `perigee dev` whose gateway is in fra, and whose containers run in wdc.
type cluster struct {
	node   launch.Node
	client *http.Client // it connects to fra for every host
}

func startCluster(t *testing.T) cluster {
	program := os.Getenv("PERIGEE_LANGUAGES")
	if program == "" {
		t.Skip("very long test: run `make test-languages`")
	}
	c := cluster{node: launch.Node{Program: program, Dir: t.TempDir()}}
	log, err := os.Create(filepath.Join(c.node.Dir, "log"))
	must(t, err)
	defer log.Close()
	first := c.example(t, "ruby", "ruby") // dev needs a project, and this one has no build
	first.editManifest(`name = .*`, "name = 'first'")
	dev := c.node.Command(context.Background(), "dev", "--regions", "fra,wdc", "--port", "0", "--listen", "127.0.0.1:0", first.dir)
	dev.Stdout, dev.Stderr = log, log
	process, err := launch.Start(dev)
	must(t, err)
	t.Cleanup(func() { must(t, process.Stop(patience)) })
	must(t, process.Await(t.Context(), patience, func(context.Context) error {
		output, _ := os.ReadFile(log.Name())
		match := regexp.MustCompile(`--cacert (\S+) --resolve [^:]+:(\d+):`).FindStringSubmatch(string(output))
		if match == nil {
			return fmt.Errorf("perigee dev has not printed its address:\n%s", output)
		}
		c.client = newClient(t, match[1], "127.0.0.1:"+match[2])
		return nil
	}))
	return c
}

func newClient(t *testing.T, caFile, gateway string) *http.Client {
	ca, err := os.ReadFile(caFile)
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, gateway)
	}
	return &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: dial, TLSClientConfig: &tls.Config{RootCAs: roots}}}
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
	r, err := http.NewRequestWithContext(a.t.Context(), method, "https://"+a.name+".localhost"+path, strings.NewReader(body))
	if err != nil {
		return nil, "", err
	}
	resp, err := a.client.Do(r)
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
	if resp.StatusCode != status || !strings.Contains(body, want) || (status == http.StatusOK && !strings.Contains(receipt, "entry=fra, region=wdc")) {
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
