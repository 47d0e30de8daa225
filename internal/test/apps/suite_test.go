package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/launch"
)

// suite is the node and the tools that all apps share. Apps run one at a time, so they also share the ports.
type suite struct {
	binary  string
	dir     string // kept between runs
	nodeDir string

	gateway, https, reference, mock, service string // addresses
}

// newSuite starts a node. Each setting is a line of its node.toml.
func newSuite(t *testing.T, settings ...string) *suite {
	binary := os.Getenv("PERIGEE_APPS")
	if binary == "" {
		t.Skip("differential test: run `make test-apps`")
	}
	s := &suite{binary: binary, dir: workDir(t)}
	install(t, "tools", s.tool(""), "")
	s.createCertificates(t)
	s.startNode(t, settings)
	return s
}

func TestSampleAppsRespondTheSameOnPerigeeAsOnTheirOriginalRuntimes(t *testing.T) {
	selected := false
	for _, suffix := range hookVariants(t) {
		s := newSuite(t) // a new node, because some apps expect empty buckets
		for _, a := range loadApps(t) {
			a.withoutHooks = suffix != ""
			if (a.Quick || !quickOnly()) && !a.hasOnlyClient() {
				t.Run(a.name+suffix, func(t *testing.T) {
					selected = true
					s.compare(t, a)
				})
			}
		}
	}
	for _, a := range loadApps(t) {
		if a.comparesOnV8() && !quickOnly() {
			t.Run(a.name+"-on-v8", func(t *testing.T) {
				selected = true
				compareOnV8(t, a)
			})
		}
	}
	for _, a := range loadApps(t) {
		if a.Client == "" || quickOnly() {
			continue
		}
		t.Run(a.name+"-client", func(t *testing.T) {
			selected = true
			t.Run("wasm", func(t *testing.T) { newSuite(t).compareClient(t, *a) })
			if a.AlsoOnV8 {
				a.onV8 = true
				t.Run("v8", func(t *testing.T) { newV8Suite(t).compareClient(t, *a) })
			}
		})
	}
	t.Run("engines", func(t *testing.T) {
		selected = true
		compareEngines(t)
	})

	if !selected {
		t.Error("no app was selected: check APP, and leave out QUICK")
	}
}

// hookVariants returns a suffix of the test names for each run of the apps. The run with startup hooks has none.
func hookVariants(t *testing.T) []string {
	const off = "-without-hooks"
	value := os.Getenv("PERIGEE_APPS_HOOKS")
	variants, ok := map[string][]string{"": {""}, "on": {""}, "off": {off}, "both": {"", off}}[value]
	if !ok {
		t.Fatalf("invalid HOOKS=%s: expected on, off or both", value)
	}
	return variants
}

func quickOnly() bool { return os.Getenv("PERIGEE_APPS_QUICK") != "" }

// workDir is outside the repository, whose files an app must not find.
func workDir(t *testing.T) string {
	if dir := os.Getenv("PERIGEE_APPS_DIR"); dir != "" {
		return dir
	}
	lock, err := lockCacheDir()
	check(t, err)
	return filepath.Dir(lock.Name())
}

// lockCacheDir reserves the first directory that no other run uses, until the process ends. All checkouts therefore reuse
// the same packages, unless they run at the same time.
var lockCacheDir = sync.OnceValues(func() (*os.File, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return nil, err
	}

	for i := 0; ; i++ {
		dir := filepath.Join(cache, "perigee-apps", strconv.Itoa(i))
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
		if lock, err := osfile.OpenLocked(filepath.Join(dir, "lock")); !errors.Is(err, osfile.ErrLocked) {
			return lock, err
		}
	}
})

func (s *suite) tool(name string) string { return filepath.Join(s.dir, "tools", name) }

func (s *suite) perigee(dir string, args ...string) *exec.Cmd {
	return command(dir, nil, append([]string{s.binary, "--config", filepath.Join(s.nodeDir, "node.toml")}, args...)...)
}

// createCertificates prepares the certificates with which the apps' servers offer TLS.
func (s *suite) createCertificates(t *testing.T) {
	dir := filepath.Join(s.dir, "certificates")
	run(t, s.dir, "sh", s.tool("certificates.sh"), dir)
	t.Setenv("CERTIFICATES", dir)
}

// trustTestCA makes the node or a reference runtime treat the public test CA as a system root.
func trustTestCA(cmd *exec.Cmd) *exec.Cmd {
	ca := filepath.Join(os.Getenv("CERTIFICATES"), "public-ca.pem")
	cmd.Env = append(cmd.Env, "SSL_CERT_FILE="+ca, "NODE_EXTRA_CA_CERTS="+ca)
	return cmd
}

// startNode starts a new cluster of one node. Only its compiled code comes from earlier runs.
func (s *suite) startNode(t *testing.T, more []string) {
	addrs := freeAddrs(t, 7)
	s.gateway, s.reference, s.mock, s.service = addrs[0], addrs[1], addrs[2], addrs[3]
	https, admin, mesh := addrs[4], addrs[5], addrs[6]
	s.https = https
	s.nodeDir = t.TempDir()
	t.Setenv("PERIGEE_HOME", filepath.Join(s.nodeDir, "home"))
	node := launch.Node{Program: s.binary, Dir: s.nodeDir, Env: toolEnv}
	listeners := launch.Listeners{Mesh: mesh, HTTPS: https, HTTP: s.gateway, Admin: admin}
	check(t, node.Init(t.Context(), "fra", append(listeners.Flags(), "--advertise", mesh)...))
	config, data := filepath.Join(s.nodeDir, "node.toml"), filepath.Join(s.nodeDir, "data")
	settings := fmt.Sprintf("data_dir = %q\noutbound_allow = [%q, %q]\n%s", data, s.mock, s.service, strings.Join(more, "\n"))
	writeFile(t, config, regexp.MustCompile(`(?m)^data_dir.*`).ReplaceAllLiteralString(readFile(t, config), settings))
	check(t, os.Symlink(enginetest.CodeDir(t), filepath.Join(data, "code")))
	startServer(t, s.gateway, trustTestCA(node.Server(context.Background())))
	waitFor(t, "the node to be ready", func() bool {
		resp, err := http.Get("http://" + admin + "/readyz")
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK && exists(filepath.Join(data, "admin.sock"))
	})
}

// deepFrames matches a stack trace in the log. Its group is the first three frames.
var deepFrames = regexp.MustCompile(`((?:.*    at .*\n){3})(?:.*    at .*\n)+`)

func (s *suite) compare(t *testing.T, a *app) {
	if a.Reference == "cpython" {
		s.preparePython(t, a)
	}
	a.prepare(t, s)
	requests, want := s.record(t, a)
	s.replay(t, a, requests, want)
	if a.onV8 { // it has neither fuel nor a warm-up
		return
	}

	s.compareBuilds(t, a, requests, want)
	if len(a.Warm) == 0 || quickOnly() || a.withoutHooks { // Several frameworks need their hooks to keep a warm-up.
		return
	}
	t.Run("warm", func(t *testing.T) {
		paths, err := json.Marshal(a.Warm) // a JSON list of strings is also TOML
		check(t, err)
		a.addManifestKey(t, "warm = "+string(paths))
		if out := s.replay(t, a, requests, want); strings.Contains(out, "the warm-up request") {
			t.Errorf("the deploy warns about the warm-up:\n%s", tail(out))
		}
	})
}

// replay deploys the app, compares its responses with those of the reference, and returns the output of the deploy.
func (s *suite) replay(t *testing.T, a *app, requests []request, want []string) string {
	for _, backend := range s.startBackends(t, a) {
		defer backend.stop()
	}
	out, err := s.perigee(a.projectDir(), "deploy", "--name", a.name, "--rollout", "all", "--timeout", patience.String()).CombinedOutput()
	if a.Refused != "" {
		if err == nil || !strings.Contains(string(out), a.Refused) {
			t.Errorf("the deploy should fail with %q, but ended with error %v:\n%s", a.Refused, err, tail(string(out)))
		}
		return string(out)
	}
	if err != nil {
		t.Fatalf("deploy %s: %v\n%s", a.projectDir(), err, tail(string(out)))
	}
	if strings.Contains(string(out), "matches none of Perigee's startup hooks") {
		t.Errorf("a library's hooks are outdated:\n%s", tail(string(out)))
	}
	for _, warning := range a.Warnings {
		if !strings.Contains(string(out), warning) {
			t.Errorf("the deploy does not warn with %q:\n%s", warning, tail(string(out)))
		}
	}
	c := newClient(t, a, s.gateway)
	a.fuel = c.fuel
	for i, r := range requests {
		t.Run(cmp.Or(r.name, r.method()+strings.ReplaceAll(r.Path, "/", " ")), func(t *testing.T) {
			got, err := c.observe(r)
			check(t, err)
			if a.Missing != "" {
				a.checkMissingNames(t, want[i], got)
			} else if !r.perigeeOnly && got != want[i] {
				t.Error(difference(want[i], got))
			}
			c.printLatency(t, r, "perigee")
		})
	}
	if t.Failed() {
		out, _ := s.perigee(s.nodeDir, "logs", a.name).CombinedOutput() // an error is part of the output
		t.Logf("function log:\n%s", tail(deepFrames.ReplaceAllString(string(out), "$1")))
	}
	// Removing the function frees its memory and stops its triggers, which would reach the next app's mock.
	if out, err := s.perigee(s.nodeDir, "rm", a.name).CombinedOutput(); err != nil {
		t.Errorf("remove the function: %v\n%s", err, out)
	}
	return string(out)
}

// record runs the app on its reference runtime, and returns its requests and probes with their responses.
func (s *suite) record(t *testing.T, a *app) (requests []request, responses []string) {
	if a.Reference == "none" {
		for i := range a.Requests {
			a.Requests[i].perigeeOnly = true
		}
		return a.Requests, nil
	}
	for _, backend := range s.startBackends(t, a) {
		defer backend.stop()
	}
	reference := startServer(t, s.reference, trustTestCA(s.referenceCommand(t, a)))
	defer reference.stop()
	c := newClient(t, a, s.reference)
	requests = slices.Concat(a.Requests, listProbes(t, a, c))
	responses = make([]string, len(requests))
	for i, r := range requests {
		if r.perigeeOnly {
			continue
		}
		var err error
		if responses[i], err = c.observe(r); err != nil {
			t.Errorf("%s fails on %s: %v", cmp.Or(r.name, r.Path), a.Reference, err)
		}
		c.printLatency(t, r, a.Reference)
	}
	if t.Failed() {
		t.Logf("%s log:\n%s", a.Reference, tail(readFile(t, reference.log)))
	}
	return requests, responses
}

// startBackends starts the servers that the app calls. Each side gets new ones, so that both see the same state.
func (s *suite) startBackends(t *testing.T, a *app) []*server {
	backends := []*server{startServer(t, s.mock, command(a.dir, nil, "node", s.tool("mock.mjs")))}
	if a.Service != "" {
		backends = append(backends, startServer(t, s.service, command(a.dir, nil, "node", a.Service)))
	}
	return backends
}

func (s *suite) referenceCommand(t *testing.T, a *app) *exec.Cmd {
	env := []string{"NODE_ENV=production"}
	for name, value := range a.Env {
		env = append(env, name+"="+value)
	}
	switch a.Reference {
	case "workerd", "workerd-next":
		options, err := json.Marshal(map[string]any{"runtime": a.Reference, "entry": a.Entry, "files": a.Files, "env": a.Env, "miniflare": json.RawMessage(cmp.Or(a.Miniflare, "{}"))})
		check(t, err)
		return command(a.projectDir(), nil, "node", s.tool("workerd.mjs"), string(options))
	case "node":
		return command(a.projectDir(), env, "node", s.tool("node.mjs"), a.Entry)
	case "node-main":
		return command(a.projectDir(), env, "node", a.Entry)
	case "cpython":
		return s.cpythonCommand(a, env)
	case "go":
		return command(a.projectDir(), env, "go", "run", a.Entry)
	case "deno":
		dir := filepath.Join(s.dir, "deno")
		install(t, "tools/deno", dir, "")
		env = append(env, "DENO_DIR="+filepath.Join(dir, "cache"), "DENO_SERVE_ADDRESS=tcp:"+s.reference)
		return command(a.projectDir(), env, filepath.Join(dir, "node_modules/.bin/deno"), "run", "--allow-env", "--allow-read=.", "--allow-net=127.0.0.1", a.Entry)
	}
	t.Fatalf("invalid reference %q: expected workerd, workerd-next, node, node-main, deno, cpython, go or none", a.Reference)
	return nil
}

// listProbes asks the running app for its probes.
func listProbes(t *testing.T, a *app, c *client) (requests []request) {
	if !a.probes {
		return nil
	}
	text, err := c.observe(request{Path: "/probes", Contains: "name"})
	check(t, err)
	_, body, _ := strings.Cut(text, "\n\n")
	var probes []struct {
		Name        string
		Unsupported bool
	}
	check(t, json.Unmarshal([]byte(body), &probes))
	for i, p := range probes {
		requests = append(requests, request{Path: fmt.Sprint("/probes/", i), Ignore: comparedHeaders, name: p.Name, perigeeOnly: p.Unsupported})
	}
	return requests
}
