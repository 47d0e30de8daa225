// Package v8test runs a JavaScript program on a real workerd without a node, so that a test can answer its calls.
package v8test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/process"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

const (
	revision = "app@1"
	port     = 8080
	config   = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  sockets = [(name = "http", address = "unix:%d", http = (), service = "app")],
  services = [
    (name = "node", external = (address = "unix:%d", http = (style = proxy, injectRequestHeaders = [(name = "Host", value = "node")]))),
    (name = "loopback", network = (allow = ["127.0.0.1/32"])),
    (name = "app", worker = (
      modules = [%s],
      compatibilityDate = "2026-12-01",
      bindings = [%s, (name = "PERIGEE_NODE", service = "node"), (name = "PERIGEE_ENV", text = "{}")],
      globalOutbound = %q,
      %s,
    )),
  ],
  %s,
);`
)

// Program is a loaded program.
type Program struct {
	// IsCacheEmpty is what the node says about the Cache API in each request.
	IsCacheEmpty atomic.Bool

	executor *process.Executor

	mu     sync.Mutex // guards the fields below
	log    strings.Builder
	billed time.Duration
}

// Start bundles and loads a script. calls receives its outbound requests, whose contexts have their scope.Scope. The
// options change its manifest.
func Start(t *testing.T, script string, calls http.HandlerFunc, options ...func(*perigee.Manifest)) *Program {
	t.Helper()
	return start(t, script, source.Compatibility{}, calls, options)
}

// StartWorker is Start for a project with a Wrangler configuration.
func StartWorker(t *testing.T, script string, calls http.HandlerFunc, options ...func(*perigee.Manifest)) *Program {
	t.Helper()
	return start(t, script, source.Compatibility{LimitsTimers: true}, calls, options)
}

func start(t *testing.T, script string, compatibility source.Compatibility, calls http.HandlerFunc, options []func(*perigee.Manifest)) *Program {
	t.Helper()
	executable, dir := need.Tool(t, "workerd"), t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "index.js"), []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	built, err := source.Bundle(dir, "index.js", source.Options{V8: &compatibility})
	if err != nil {
		t.Fatal(err)
	}

	p := &Program{}
	p.executor = process.New(process.Config{
		Memory:  64 * perigee.GiB,
		Lines:   func(l runtime.Line) { p.addLine(t, l.Text) },
		Changed: func() {},
		Metrics: process.NewMetrics(prometheus.NewRegistry()),
		Logger:  slog.New(slog.DiscardHandler),
	})
	t.Cleanup(p.executor.Close)

	m := perigee.Manifest{Name: "app", Runtime: "v8", Container: &perigee.Container{Protocol: perigee.ProtocolHTTP}}
	m.Limits.Memory = 128 * perigee.MiB
	for _, option := range options {
		option(&m)
	}

	err = p.executor.Load(t.Context(), process.Spec{
		Revision:    &perigee.Revision{ID: revision, Manifest: m},
		Process:     bundle.Process{Command: []string{executable, "serve", "config.capnp"}, Port: port},
		Probe:       httptest.NewRequest(http.MethodGet, "http://app.test/", nil),
		Outbound:    handlerTransport(calls),
		CallContext: func(call, _ context.Context) context.Context { return call },
		Record:      p.addUsage,
		Attribution: &process.Attribution{IsCacheEmpty: p.IsCacheEmpty.Load},
		ChildFiles:  childFiles(built.Files[engine.V8Script], &m, compatibility.LimitsTimers),
	})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *Program) addLine(t *testing.T, line string) {
	t.Log(line)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.log.WriteString(line + "\n")
}

func (p *Program) addUsage(used process.Usage) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.billed += used.Time
	return nil
}

func childFiles(script []byte, m *perigee.Manifest, limitsTimers bool) fstest.MapFS {
	host, outbound := workerd.NewHost(script, m, limitsTimers), "node"
	if workerd.NeedsNetwork(m) {
		outbound = "loopback"
	}

	text := fmt.Appendf(nil, config, port, process.NodePort, host.Modules, host.Bindings, outbound, workerd.HostActor, workerd.HostExtensions)
	files := fstest.MapFS{"config.capnp": {Data: text}}
	for name, content := range host.Files {
		files[name] = &fstest.MapFile{Data: content}
	}
	return files
}

// Get returns the body of the response to a request, or else the text of its exception or error.
func (p *Program) Get(ctx context.Context, path string) string {
	w := httptest.NewRecorder()
	used, err := p.executor.Invoke(ctx, revision, w, httptest.NewRequest(http.MethodGet, "http://app.test"+path, nil))
	if err != nil {
		return err.Error()
	}
	return w.Body.String() + used.Exception
}

// Head returns the header of the response to a HEAD request.
func (p *Program) Head(ctx context.Context, path string) (http.Header, error) {
	w := httptest.NewRecorder()
	_, err := p.executor.Invoke(ctx, revision, w, httptest.NewRequest(http.MethodHead, "http://app.test"+path, nil))
	return w.Header(), err
}

// Log returns the program's output so far.
func (p *Program) Log() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.String()
}

// BilledTime returns the time that has been recorded so far, which happens every process.MeterInterval.
func (p *Program) BilledTime() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.billed
}

type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}
