package dev

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

const typedCart = `interface Cart { items: number[] }

export default {
	fetch(request: Request): Response {
		const cart: Cart = { items: [19, 23] };
		const total: number = cart.items.reduce((a, b) => a + b);
		return new Response('total ' + total);
	},
};`

func TestDebuggerStopsInTypeScriptAndReadsVariable(t *testing.T) {
	t.Setenv(workerd.PathVariable, need.Tool(t, "workerd"))
	dir := t.TempDir()
	write(t, filepath.Join(dir, "cart.ts"), typedCart)
	write(t, filepath.Join(dir, "perigee.toml"), "name = 'cart'\nsource = 'cart.ts'\nlimits.timeout = '1s'\nlimits.fuel = 1000000000")

	withSession(t, Config{Regions: []string{"fra"}, InspectorPort: "0", Projects: []Project{{Dir: dir}}}, func(functions []FunctionInfo) {
		d := attachDebugger(t, functions[0].Inspector)
		d.send("Debugger.enable", nil)
		var script struct{ ScriptID, SourceMapURL string }
		for script.SourceMapURL == "" {
			d.receive("Debugger.scriptParsed", &script)
		}

		const returnLine = 6
		location := map[string]any{"scriptId": script.ScriptID, "lineNumber": generatedLine(t, script.SourceMapURL, returnLine)}
		d.send("Debugger.setBreakpoint", map[string]any{"location": location})
		d.receive("", new(any))

		responded := make(chan struct{})
		go func() {
			defer close(responded)
			expectBody(t, functions[0].URL, "localhost", "total 42")
		}()
		var paused struct {
			CallFrames []struct{ CallFrameID string }
		}
		d.receive("Debugger.paused", &paused)

		time.Sleep(4 * time.Second) // longer than limits.timeout, and than the silence for which a process would be killed
		d.send("Debugger.evaluateOnCallFrame", map[string]any{"callFrameId": paused.CallFrames[0].CallFrameID, "expression": "total"})
		var evaluated struct{ Result struct{ Value int } }
		d.receive("", &evaluated)
		if evaluated.Result.Value != 42 {
			t.Errorf("total is %d, want 42", evaluated.Result.Value)
		}

		d.conn.CloseNow() // even a debugger that crashes must let the request continue
		select {
		case <-responded:
		case <-d.ctx.Done():
			t.Error("the request is still paused")
		}
	})
}

func TestNewDebuggerReplacesOneThatHasPaused(t *testing.T) {
	t.Setenv(workerd.PathVariable, need.Tool(t, "workerd"))
	dir := t.TempDir()
	write(t, filepath.Join(dir, "app.js"), "export default { fetch() { debugger; return new Response('resumed') } };")
	write(t, filepath.Join(dir, "perigee.toml"), "name = 'app'\nsource = 'app.js'")

	withSession(t, Config{Regions: []string{"fra"}, InspectorPort: "0", Projects: []Project{{Dir: dir}}}, func(functions []FunctionInfo) {
		first := attachDebugger(t, functions[0].Inspector)
		first.send("Debugger.enable", nil)
		first.receive("", new(any))

		var request sync.WaitGroup
		request.Go(func() { expectBody(t, functions[0].URL, "localhost", "resumed") })
		first.receive("Debugger.paused", new(any))

		second := attachDebugger(t, functions[0].Inspector)
		request.Wait()
		second.send("Debugger.enable", nil)
		second.receive("", new(any))
	})
}

func TestInspectorRefusesWebPages(t *testing.T) {
	in := &inspector{}
	for _, c := range []struct {
		host, origin string
		want         int
	}{
		{"127.0.0.1:9229", "", http.StatusOK},
		{"localhost", "devtools://devtools", http.StatusOK},
		{"localhost:9229", "https://site.example", http.StatusForbidden},
		{"site.example:9229", "", http.StatusForbidden},
	} {
		r, w := httptest.NewRequest(http.MethodGet, "http://"+c.host+"/json", nil), httptest.NewRecorder()
		r.Header.Set("Origin", c.origin)
		in.ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("%+v: got status %d", c, w.Code)
		}
	}
}

func TestInspectSaysWhatToDoWithoutV8(t *testing.T) {
	server := scriptProject(t, "shop", "import http from 'node:http'; http.createServer((_, response) => response.end()).listen(3000);")
	err := Run(t.Context(), Config{InspectorPort: "0", Projects: []Project{server}, Stderr: t.Output()})
	if err == nil || !strings.Contains(err.Error(), nativeDebuggingAdvice) {
		t.Errorf("got %v", err)
	}
}

// debugger is a client of the Chrome DevTools Protocol.
type debugger struct {
	t      *testing.T
	ctx    context.Context
	conn   *websocket.Conn
	lastID int
}

func attachDebugger(t *testing.T, url string) *debugger {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	conn, _, err := websocket.Dial(ctx, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.CloseNow() })
	conn.SetReadLimit(-1)
	return &debugger{t: t, ctx: ctx, conn: conn}
}

func (d *debugger) send(method string, params map[string]any) {
	d.lastID++
	message := map[string]any{"id": d.lastID, "method": method}
	if params != nil {
		message["params"] = params
	}
	if err := wsjson.Write(d.ctx, d.conn, message); err != nil {
		d.t.Fatal(err)
	}
}

// receive decodes the next event of a kind, or the result of the last command if event is "".
func (d *debugger) receive(event string, into any) {
	d.t.Helper()
	for {
		var m struct {
			ID                    int
			Method                string
			Params, Result, Error json.RawMessage
		}
		if err := wsjson.Read(d.ctx, d.conn, &m); err != nil || m.Error != nil {
			d.t.Fatalf("waiting for %q: %v %s", event, err, m.Error)
		}
		if m.Method != event || (event == "" && m.ID != d.lastID) {
			continue
		}
		if err := json.Unmarshal(append(m.Params, m.Result...), into); err != nil {
			d.t.Fatal(err)
		}
		return
	}
}

// generatedLine finds a line of typedCart in the script, as a debugger does. Both numbers start at 0.
func generatedLine(t *testing.T, sourceMapURL string, want int) int {
	_, encoded, _ := strings.Cut(sourceMapURL, ";base64,")
	text, _ := base64.StdEncoding.DecodeString(encoded) // Unmarshal reports any damage
	var m struct {
		Sources, SourcesContent []string
		Mappings                string
	}
	if err := json.Unmarshal(text, &m); err != nil {
		t.Fatal(err)
	}
	file := slices.Index(m.SourcesContent, typedCart)
	if file < 0 || !strings.HasPrefix(m.Sources[file], "file:///") || !strings.HasSuffix(m.Sources[file], "/cart.ts") {
		t.Fatalf("the source map lacks the URL or the text of cart.ts: %q", m.Sources)
	}

	var source, line int
	for generated, segments := range strings.Split(m.Mappings, ";") {
		for segment := range strings.SplitSeq(segments, ",") {
			if d := engine.DecodeVLQ(nil, segment); len(d) >= 4 {
				source, line = source+d[1], line+d[2]
			}
			if source == file && line == want {
				return generated
			}
		}
	}
	t.Fatalf("line %d of cart.ts has no code", want)
	return 0
}
