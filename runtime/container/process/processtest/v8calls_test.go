package processtest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestCallsOnV8BelongToTheirRequests(t *testing.T) {
	needWorkerd(t)
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if conn, err := websocket.Accept(w, r, nil); err == nil {
			_ = conn.Write(r.Context(), websocket.MessageText, []byte("welcome"))
			conn.Close(websocket.StatusNormalClosure, "")
		}
	}))
	defer origin.Close()
	address := origin.Listener.Addr().String()

	config := devcluster.Config{Regions: []perigee.Region{"fra"}, OutboundAllow: []string{"127.0.0.1/32"}}
	c := cluster{Cluster: clustertest.Start(t, config), t: t, project: "testdata/calls"}
	c.deployWorker("app", onV8, withNotes, `sql.main.binding = "DB"`, fmt.Sprintf("outbound = [%q]", origin.URL))
	c.deployWorker("rooms", onV8, `objects.Room = { bindings = ["ROOM"], allowed_functions = ["guest"] }`, fmt.Sprintf(`outbound = ["tcp://%s"]`, address))
	c.deployWorker("guest", onV8, `objects.Room = { bindings = ["ROOM"], function = "rooms" }`)

	for target, want := range map[string]string{
		"app/begin":            "call env.DB.withSession()",
		"app/transaction":      "committed",
		"app/dial?" + address:  "welcome",
		"app/tcp?" + address:   "Error",
		"rooms/tcp?" + address: "HTTP/1.0 426",
		"rooms/download":       "24",
		"rooms/upload":         "24",
		"rooms/ids":            "true",
		"guest/ids":            "true",
	} {
		if got := c.get("fra-1", target).body; !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", target, got, want)
		}
	}
	c.awaitLog("app", `list "tcp://`+address)

	c.run("only an empty Cache API needs no call", testV8Cache)
	c.run("a stack trace has its request and its source file", testV8Log)
	c.run("a WebSocket's messages can have transactions", testV8Socket)
	c.run("so can work that begins after the response's header", func(_ *testing.T, c cluster) {
		c.get("fra-1", "app/late?late")
		c.await("the work", func() bool { return c.get("fra-1", "app/read?late").body == "committed" })
	})
	c.run("a deploy closes WebSockets and lets event streams finish", testV8Restart)
}

func testV8Restart(t *testing.T, c cluster) {
	conn, _, err := websocket.Dial(t.Context(), "wss://app.localhost/socket?closed", &websocket.DialOptions{HTTPClient: c.client("fra-1")})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.CloseNow()
	closed := make(chan error, 1)
	go func() {
		_, _, err := conn.Read(t.Context())
		closed <- err
	}()

	events, err := c.client("fra-1").Get("https://app.localhost/events")
	if err != nil {
		t.Fatal(err)
	}
	defer events.Body.Close()

	c.deployWorker("app", onV8, withNotes, `sql.main.binding = "DB"`)
	if err := <-closed; websocket.CloseStatus(err) != websocket.StatusServiceRestart {
		t.Errorf("the WebSocket: %v", err)
	}
	c.await("the old code's close listener", func() bool { return c.get("fra-1", "app/read?closed").body == "1012" })
	if body, err := io.ReadAll(events.Body); err != nil || !strings.HasSuffix(string(body), "data: done\n\n") {
		t.Errorf("the event stream has %q, %v, want its last event", body, err)
	}
}

func testV8Log(t *testing.T, c cluster) {
	id := c.get("fra-1", "app/log").ID
	c.await("the stack trace", func() (found bool) {
		err := c.Operator().Logs(t.Context(), "app", admin.LogsQuery{}, func(e admin.LogEvent) error {
			found = found || (e.Line != nil && e.Line.Request == id && strings.Contains(e.Line.Text, "calls.js:"))
			return nil
		})
		return found && err == nil
	})

	c.get("fra-1", "app/timer")
	c.awaitLog("app", "in a timer")
}

func testV8Socket(t *testing.T, c cluster) {
	conn, _, err := websocket.Dial(t.Context(), "wss://app.localhost/socket", &websocket.DialOptions{HTTPClient: c.client("fra-1")})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.CloseNow()

	_ = conn.Write(t.Context(), websocket.MessageText, nil) // the read reports any error
	if _, text, err := conn.Read(t.Context()); string(text) != "committed" {
		t.Errorf("got %q, %v", text, err)
	}
}
