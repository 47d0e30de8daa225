package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
)

// debuggingTimeout replaces limits.timeout. Without a timeout, background work and the watchdogs would have their own defaults.
const debuggingTimeout = 7 * 24 * time.Hour

const nativeDebuggingAdvice = "run it or its tests natively in its language's debugger, such as `node --inspect`, " +
	"or read its logs and stack traces in plain `perigee dev`"

// inspector gives debuggers one address for each function, although every deploy starts another process of workerd.
type inspector struct {
	listener net.Listener
	workerd  *workerd.Executable
	node     *devcluster.Member

	mu      sync.Mutex                 // guards targets
	targets map[string]inspectorTarget // by function name
}

// inspectorTarget is the live revision of a function.
type inspectorTarget struct {
	revision perigee.RevisionID
	isLive   context.Context // is canceled when another revision or debugger takes over
	retire   context.CancelFunc
	attached *sync.Mutex // is held from before a debugger's connection to the process until after its closing handshake
}

// openInspector chooses the functions that run on V8, and opens the port. It ignores --listen, because a debugger can run any code.
func (d *session) openInspector(ctx context.Context) error {
	for _, f := range d.functions {
		f.isInspected = f.mayRunOnV8(ctx)
		if !f.isInspected {
			fmt.Fprintf(d.Stderr, "note: %s cannot run on V8, which takes only JavaScript and TypeScript with a fetch handler\n", f.name)
		}
	}
	if !slices.ContainsFunc(d.functions, func(f *function) bool { return f.isInspected }) {
		return errors.New("--inspect needs a function that can run on V8: for any other, " + nativeDebuggingAdvice)
	}

	if runtime.GOOS == "windows" {
		return errors.New("--inspect needs V8, which needs Linux or macOS: run Perigee in WSL")
	}
	program, err := workerd.FindForDevelopment()
	if err != nil {
		return fmt.Errorf("--inspect needs V8, but %w", err)
	}
	program.Inspect = true

	l, err := osnet.ListenTCP(net.JoinHostPort("127.0.0.1", d.InspectorPort))
	if err != nil {
		return fmt.Errorf("--inspect: %w: choose another port with --inspect=PORT", err)
	}
	d.inspector = &inspector{listener: l, workerd: program, targets: map[string]inspectorTarget{}}
	return nil
}

// mayRunOnV8 bundles a JavaScript project to find out whether it needs more than V8 has. If that fails, the deploy has to tell.
func (f *function) mayRunOnV8(ctx context.Context) bool {
	if m := f.project.Manifest; bundle.V8Advice(m) == "" {
		return m.RunsOnV8()
	}
	p, _, err := pipeline.Build(ctx, f.Dir, f.session.projectOptions(), false, io.Discard)
	return err != nil || !p.Manifest.WasmOnly
}

// adaptToDebugger lets a function run on the only node, and wait for a breakpoint in its own code or in a function that it calls.
func adaptToDebugger(notes io.Writer, m *perigee.Manifest) {
	m.Placement = bundle.DefaultManifest().Placement
	m.Limits.Timeout = perigee.Duration(debuggingTimeout)
	m.Limits.ExplicitTimeout, m.Limits.RaisedTimeout = false, false

	if m.RunsOnV8() && m.HasObjects() {
		fmt.Fprintf(notes, "note: the Durable Objects and Workflows of %s run in WebAssembly, where breakpoints have no effect\n", m.Name)
	}
}

// address returns the URL of a function's WebSocket, without the scheme.
func (in *inspector) address(function string) string {
	return in.listener.Addr().String() + "/" + function
}

// setRevision disconnects the debuggers of a function's previous revision, whose paused requests then continue.
func (in *inspector) setRevision(function string, revision perigee.RevisionID) {
	in.mu.Lock()
	defer in.mu.Unlock()

	previous, ok := in.targets[function]
	if previous.revision == revision {
		return
	}
	if ok {
		previous.retire()
	}

	isLive, retire := context.WithCancel(context.Background())
	in.targets[function] = inspectorTarget{revision, isLive, retire, new(sync.Mutex)}
}

// takeOver disconnects a function's debugger. workerd accepts only one, and while it is paused, leaves the next one waiting.
func (in *inspector) takeOver(function string) inspectorTarget {
	in.mu.Lock()
	defer in.mu.Unlock()

	target := in.targets[function]
	target.retire()
	target.isLive, target.retire = context.WithCancel(context.Background())
	in.targets[function] = target
	return target
}

// serve returns when the listener is closed.
func (in *inspector) serve(ctx context.Context, node *devcluster.Member) {
	in.node = node
	server := &http.Server{
		Handler:           in,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ReadHeaderTimeout: time.Minute,
	}
	defer server.Close()
	_ = server.Serve(in.listener) // it always returns an error
}

// ServeHTTP implements the discovery and the WebSockets of the Chrome DevTools Protocol.
func (in *inspector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if isFromWebPage(r) {
		http.Error(w, "the inspector accepts only debuggers that connect to localhost or 127.0.0.1", http.StatusForbidden)
		return
	}

	in.mu.Lock()
	targets := maps.Clone(in.targets)
	in.mu.Unlock()

	name := strings.Trim(r.URL.Path, "/")
	_, isFunction := targets[name]
	switch {
	case isFunction && r.Header.Get("Upgrade") != "":
		in.attach(w, r, in.takeOver(name))
	case name == "json", name == "json/list":
		writeJSON(w, in.describe(slices.Sorted(maps.Keys(targets))))
	case name == "json/version":
		writeJSON(w, map[string]string{"Browser": "workerd/" + in.workerd.Release, "Protocol-Version": "1.3"})
	default:
		http.NotFound(w, r)
	}
}

// isFromWebPage reports whether a site may have sent a request. It can open a WebSocket to any address, or point its own name at it.
func isFromWebPage(r *http.Request) bool {
	host := (&url.URL{Host: r.Host}).Hostname()
	origin := r.Header.Get("Origin")
	hasForeignOrigin := origin != "" && origin != "devtools://devtools"
	return hasForeignOrigin || (host != "localhost" && host != "127.0.0.1")
}

func (in *inspector) describe(functions []string) []map[string]string {
	list := []map[string]string{}
	for _, name := range functions {
		list = append(list, map[string]string{
			"id":                   name,
			"title":                name,
			"type":                 "node",
			"url":                  "file://",
			"webSocketDebuggerUrl": "ws://" + in.address(name),
			"devtoolsFrontendUrl":  "devtools://devtools/bundled/js_app.html?v8only=true&ws=" + in.address(name),
		})
	}
	return list
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // the client may have left
}

// attach connects a debugger to a revision's process for as long as that revision is live. It relays messages instead of bytes,
// because a paused workerd resumes only after a closing handshake, and hangs if its connection just ends.
func (in *inspector) attach(w http.ResponseWriter, r *http.Request, target inspectorTarget) {
	target.attached.Lock()
	defer target.attached.Unlock()

	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return in.node.DialInspector(ctx, target.revision)
	}
	client := &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	process, _, err := websocket.Dial(r.Context(), "ws://localhost"+workerd.InspectorPath, &websocket.DialOptions{HTTPClient: client})
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer process.Close(websocket.StatusNormalClosure, "")

	debugger, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true}) // ServeHTTP has checked the origin
	if err != nil {
		return // Accept has responded
	}
	defer func() { go debugger.Close(websocket.StatusGoingAway, "") }() // the process need not wait for this handshake

	ended := make(chan error, 2)
	go func() { ended <- relayMessages(process, debugger) }()
	go func() { ended <- relayMessages(debugger, process) }()
	select {
	case <-ended:
	case <-target.isLive.Done():
	case <-r.Context().Done():
	}
}

// relayMessages returns when either side is closed. It takes no context, whose end would close them without a handshake.
func relayMessages(to, from *websocket.Conn) error {
	from.SetReadLimit(-1) // a message can hold the whole source map
	for {
		kind, message, err := from.Read(context.Background())
		if err == nil {
			err = to.Write(context.Background(), kind, message)
		}
		if err != nil {
			return err
		}
	}
}
