package apps

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
)

// compareClient runs the app's client against its reference, and then through three gateways in turn.
func (s *suite) compareClient(t *testing.T, a app) {
	nodes := []launch.Listeners{{HTTP: s.gateway, HTTPS: s.https}, s.addNode(t, "ams", a.onV8), s.addNode(t, "lon", a.onV8)}
	waitFor(t, "three nodes", func() bool {
		out, _ := s.perigee(s.nodeDir, "status").CombinedOutput() // it fails while the cluster has a problem
		return strings.Contains(string(out), "3 alive of 3")
	})

	if a.Reference == "cpython" {
		s.preparePython(t, &a)
	}
	want := s.recordClient(t, a)

	_, err := s.deployOnEngine(t, &a)
	check(t, err)
	var gateways []url.URL
	for _, node := range nodes {
		waitFor(t, "the gateway "+node.HTTP+" to route to the app", func() bool { return reachesApp(t, &a, node.HTTP) })
		gateway := url.URL{Scheme: "http", Host: node.HTTP}
		if a.HTTPS {
			gateway = url.URL{Scheme: "https", Host: node.HTTPS}
		}
		gateways = append(gateways, gateway)
	}

	got, err := s.runClient(&a, gateways)
	if err != nil {
		t.Error(err)
	} else if a.Reference != "none" && got != want {
		t.Error(difference(want, got))
	}
	if t.Failed() {
		out, _ := s.perigee(s.nodeDir, "logs", a.name).CombinedOutput() // an error is part of the output
		t.Logf("function log:\n%s", tail(deepFrames.ReplaceAllString(string(out), "$1")))
	}
}

// addNode joins another node to the suite's cluster.
func (s *suite) addNode(t *testing.T, region string, withV8 bool) launch.Listeners {
	token, err := launch.Node{Program: s.binary, Dir: s.nodeDir, Env: toolEnv}.Invite(t.Context(), region)
	check(t, err)

	addrs, dir := freeAddrs(t, 3), t.TempDir()
	listeners := launch.Listeners{Mesh: addrs[0], HTTP: addrs[1], HTTPS: addrs[2]}
	data := filepath.Join(dir, "data")
	settings := fmt.Sprintf("data_dir = %q\noutbound_allow = [%q, %q]\n", data, s.mock, s.service)
	settings += fmt.Sprintf("listen = %q\nadvertise = %[1]q\nhttp = %q\nhttps = %q\nadmin_http = \"\"\n", listeners.Mesh, listeners.HTTP, listeners.HTTPS)
	if withV8 {
		settings += fmt.Sprintf("containers.socket = %q\n", sandboxtest.Start(t))
	}
	writeFile(t, filepath.Join(dir, "node.toml"), settings)
	check(t, os.Mkdir(data, 0o700))
	check(t, os.Symlink(enginetest.CodeDir(t), filepath.Join(data, "code")))

	node := launch.Node{Program: s.binary, Dir: dir, Env: toolEnv}
	startServer(t, listeners.HTTP, trustTestCA(node.Server(context.Background(), "--join", token)))
	return listeners
}

// recordClient returns the output of the client against the reference.
func (s *suite) recordClient(t *testing.T, a app) string {
	if a.Reference == "none" {
		return ""
	}
	a.prepare(t, s)
	for _, backend := range s.startBackends(t, &a) {
		defer backend.stop()
	}
	reference := startServer(t, s.reference, trustTestCA(s.referenceCommand(t, &a)))
	defer reference.stop()

	out, err := s.runClient(&a, []url.URL{{Scheme: "http", Host: s.reference}})
	if err != nil {
		t.Fatalf("on %s: %v\n%s", a.Reference, err, tail(readFile(t, reference.log)))
	}
	return out
}

// reachesApp reports whether a gateway passes requests on to the app.
func reachesApp(t *testing.T, a *app, gateway string) bool {
	c := newClient(t, a, gateway)
	resp, err := c.http.Get(c.origin + "/")
	if err != nil {
		return false
	}
	resp.Body.Close()
	return strings.Contains(resp.Header.Get("Perigee-Receipt"), "region=")
}

// runClient runs the app's client behind a proxy that sends each request to the next server, and returns its output.
func (s *suite) runClient(a *app, servers []url.URL) (string, error) {
	var turn atomic.Int64
	next := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&servers[int(turn.Add(1))%len(servers)])
			r.Out.Host = a.host()
		},
		Transport: &http.Transport{
			DisableKeepAlives:  true,
			DisableCompression: true,
			TLSClientConfig:    &tls.Config{ServerName: a.host(), InsecureSkipVerify: true}, // the cluster's own CA
		},
		FlushInterval: -1,
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Otherwise the server closes the body when the response begins, and the transport may cut the response off.
		_ = http.NewResponseController(w).EnableFullDuplex() // HTTP/1 supports it
		defer r.Body.Close()
		next.ServeHTTP(w, r)
	}))
	defer proxy.Close()

	env := []string{"URL=" + proxy.URL, "SERVICE=" + s.service}
	cmd := command(a.dir, env, "node", a.Client)
	switch filepath.Ext(a.Client) {
	case ".go":
		cmd = command(a.dir, env, "go", "run", a.Client)
	case ".py":
		cmd = command(a.dir, append(env, "PYTHONPATH="+os.Getenv("PACKAGES")), referencePython(), a.Client)
	}
	var log strings.Builder
	cmd.Stderr = &log
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", a.Client, err, tail(string(out)), tail(log.String()))
	}
	return string(out), nil
}
