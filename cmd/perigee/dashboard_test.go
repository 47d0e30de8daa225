package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/cmd/perigee/dev"
	"github.com/perigee-edge/perigee/internal/test/browser"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

// devProcess is a running `perigee dev`.
type devProcess struct {
	dev.Info
	t       *testing.T
	home    string
	pid     int
	clients map[string]*http.Client // by the region of their gateway
}

func startDevProcess(t *testing.T, regions string) *devProcess {
	d := &devProcess{t: t, home: t.TempDir(), clients: map[string]*http.Client{}}
	d.pid = d.background(&d.Info, "dev", "--json", "--port", "0", "--regions", regions)
	pem, err := os.ReadFile(d.CA)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	for _, n := range d.Nodes {
		client := &http.Client{Timeout: time.Minute, Transport: &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true,
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, n.HTTPS)
			},
		}}
		d.clients[string(n.Region)] = client
		t.Cleanup(client.CloseIdleConnections)
	}
	return d
}

func (d *devProcess) command(args ...string) *exec.Cmd {
	cmd := exec.Command("perigee", args...) // TestMain has put this program on PATH
	cmd.Dir, cmd.Stderr = d.home, d.t.Output()
	cmd.Env = append(os.Environ(), "PERIGEE_HOME="+d.home, contextEnvVar+"="+dev.ContextName)
	return cmd
}

// background starts a command that runs until the test ends, decodes its first output, and returns its process ID.
func (d *devProcess) background(output any, args ...string) int {
	cmd := d.command(args...)
	stdout, err := cmd.StdoutPipe()
	if err := cmp.Or(err, cmd.Start()); err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() {
		if err := cmp.Or(cmd.Process.Signal(os.Interrupt), cmd.Wait()); err != nil {
			d.t.Errorf("perigee %s: %v", args[0], err)
		}
	})
	if err := json.NewDecoder(stdout).Decode(output); err != nil {
		d.t.Fatalf("perigee %s: %v", args[0], err)
	}
	return cmd.Process.Pid
}

// deploy deploys a function that logs and responds with "hi". The credential "" means the operator's key.
func (d *devProcess) deploy(name, manifest, credential string) {
	dir := d.t.TempDir()
	manifest = fmt.Sprintf("name = %q\nwasm = \"f.wasm\"\n%s", name, manifest)
	cmd := d.command("deploy", dir)
	if cmd.Stderr = nil; credential != "" {
		cmd.Env = append(cmd.Env, credentialEnvVar+"="+credential, contextEnvVar+"="+unsetValue)
	}
	if err := cmp.Or(os.WriteFile(filepath.Join(dir, "f.wasm"), module(guests["talks"]), 0o644), os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(manifest), 0o644)); err != nil {
		d.t.Fatal(err)
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		d.t.Fatalf("deploy %s: %v\n%s", name, err, out)
	}
}

// deployScript deploys a JavaScript function in Sydney whose handler has the given statements. The path /ok always works.
func (d *devProcess) deployScript(name, statements string, flags ...string) {
	dir := d.t.TempDir()
	manifest := fmt.Sprintf("name = %q\nsource = \"app.js\"\nhealth = \"/ok\"\nplacement.pin = [\"syd\"]\n", name)
	source := "export default (r) => { if (!r.url.endsWith('/ok')) { " + statements + " } return new Response('hi') }"
	if err := cmp.Or(os.WriteFile(filepath.Join(dir, "app.js"), []byte(source), 0o644), os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(manifest), 0o644)); err != nil {
		d.t.Fatal(err)
	}
	if err := d.command(append([]string{"deploy", dir}, flags...)...).Run(); err != nil {
		d.t.Fatalf("deploy %s: %v", name, err)
	}
}

// keepCalling calls functions from a region, each time as another user, until the test ends.
func (d *devProcess) keepCalling(region string, functions ...string) {
	var caller sync.WaitGroup
	d.t.Cleanup(caller.Wait)
	caller.Go(func() {
		for user := 0; d.t.Context().Err() == nil; user++ {
			for _, name := range functions {
				r, _ := http.NewRequestWithContext(d.t.Context(), http.MethodGet, "https://"+name+".localhost/", nil)
				r.Header.Set("User", fmt.Sprint(user))
				if resp, err := d.clients[region].Do(r); err == nil {
					resp.Body.Close()
				}
			}
			time.Sleep(200 * time.Millisecond)
		}
	})
}

// credential creates a named key for CI.
func (d *devProcess) credential(name string) string {
	out, err := d.command("key", "create", "--ci", "--name", name).Output()
	if err != nil {
		d.t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

// call calls a function from a region, and returns the status and the request ID. The status is 0 after an error.
func (d *devProcess) call(region, function string) (status int, id string) {
	resp, err := d.clients[region].Get("https://" + function + ".localhost/")
	if err != nil {
		return 0, ""
	}
	defer resp.Body.Close()
	io.Copy(io.Discard, resp.Body)
	if match := regexp.MustCompile(`\bid=([0-9a-f]+)`).FindStringSubmatch(resp.Header.Get("Perigee-Receipt")); match != nil {
		id = match[1]
	}
	return resp.StatusCode, id
}

// awaitStatus calls a function until it responds with a status, and returns that request's ID.
func (d *devProcess) awaitStatus(region, function string, want int) (id string) {
	poll.Until(d.t, fmt.Sprint("status ", want, " from ", function), func() bool {
		var status int
		status, id = d.call(region, function)
		return status == want
	})
	return id
}

// openDashboard starts `perigee dashboard`, and returns its URL and a client that has signed in.
func (d *devProcess) openDashboard() (string, *http.Client) {
	var link struct{ URL string }
	d.background(&link, "dashboard", "--json", "--context", dev.ContextName, "--listen", "127.0.0.1:0")
	jar, _ := cookiejar.New(nil)
	client := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(link.URL)
	if err != nil {
		d.t.Fatal(err)
	}
	resp.Body.Close()
	return strings.TrimSuffix(resp.Request.URL.String(), "/"), client
}

// TestDashboardCommandShowsFunctionsAndLogsOfRealCluster reads a real cluster over the mesh port, including logs that the first node may
// not see.
func TestDashboardCommandShowsFunctionsAndLogsOfRealCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a real cluster; not in -short")
	}
	t.Parallel()
	d := startDevProcess(t, "fra,lhr")
	d.deploy("vault", "[placement]\nresidency = [\"lhr\"]\n", "")
	id := d.awaitStatus("lhr", "vault", http.StatusOK)
	url, client := d.openDashboard()
	for path, want := range map[string]string{
		"/":                                    "perigee --context dev status",
		"/functions?from=lhr":                  " ms<meter",
		"/changes":                             "deployed vault",
		"/nodes/lhr-1":                         "vault.localhost",
		"/requests/" + id:                      "<samp>hi</samp>",
		"/functions/vault/requests":            id,
		"/functions/vault/placement?lose=lhr":  "Refused:",
		"/functions/vault/usage":               "London",
		"/functions/vault/state":               "This function has no buckets",
		"/functions/vault/revisions?range=24h": "100%",
	} {
		poll.NoError(t, time.Minute, path, func() error {
			resp, err := client.Get(url + path)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if body, _ := io.ReadAll(resp.Body); !strings.Contains(string(body), want) {
				return fmt.Errorf("%q is missing:\n%s", want, body)
			}
			return nil
		})
	}
}

// TestDashboardShowsDevClusterStateInBrowser checks that the dashboard of `perigee dev` answers the questions in
// questions.mjs.
func TestDashboardShowsDevClusterStateInBrowser(t *testing.T) {
	need.VeryLong(t)
	browser.Need(t)
	t.Parallel()
	d := startDevProcess(t, "fra,wdc,syd")
	d.deploy("hello", "[placement]\npin = [\"syd\"]\n", "")
	d.deploy("vault", "[placement]\nresidency = [\"us\"]\n[limits.rate]\nrequests = 1\nper = \"1h\"\n", "")
	d.deploy("metered", "budget = { amount = \"3\", price = { requests = \"1\" } }\nplacement.pin = [\"syd\"]\n", "")
	d.deployScript("cart", "throw new TypeError('no cart')", "--rollout", "all")
	d.deployScript("search", "")
	d.deployScript("search", "throw new RangeError('no index')", "--split", "50", "--split-key", "header:User")
	d.deploy("ledger", "[placement]\npin = [\"wdc\"]\n", d.credential("release-bot"))
	for range 100 { // so many that a stall of the test machine does not reach the 95th percentile
		d.awaitStatus("syd", "hello", http.StatusOK)
	}
	d.awaitStatus("syd", "ledger", http.StatusOK)
	d.awaitStatus("wdc", "vault", http.StatusOK)
	d.keepCalling("syd", "metered", "cart", "search")
	browser.Run(t, "questions.mjs", d.Dashboard, d.awaitStatus("wdc", "vault", http.StatusTooManyRequests))
}
