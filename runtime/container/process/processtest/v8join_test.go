package processtest

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestHandshakeRunsOnV8AndItsSocketEndsAtTheObject(t *testing.T) {
	needWorkerd(t)
	c := cluster{Cluster: clustertest.Start(t, devcluster.Config{Regions: []perigee.Region{"fra"}}), t: t, project: "testdata/rooms"}
	c.deployWorker("chat", onV8, `objects.Room.bindings = ["ROOM"]`, `limits.memory = "48MiB"`)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	expect := func(conn *websocket.Conn, want string) {
		t.Helper()
		if _, text, err := conn.Read(ctx); !strings.Contains(string(text), want) {
			t.Fatalf("got %.200q, %v; want %.200q", text, err, want)
		}
	}
	open := func(path, prefix string) *websocket.Conn {
		t.Helper()
		conn, _, err := websocket.Dial(ctx, "wss://chat.localhost"+path, &websocket.DialOptions{HTTPClient: c.client("fra-1"), Subprotocols: []string{"chat"}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.CloseNow() })
		expect(conn, prefix+"hello;\nvar room = 1;") // the object has sent it before its response
		return conn
	}

	open("/relay", "V8: ")
	if _, _, err := open("/full", "").Read(ctx); websocket.CloseStatus(err) != 4000 {
		t.Errorf("a socket that the object has closed at once: %v", err)
	}

	outdated, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://chat.localhost/", nil) // the URL is valid
	outdated.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"websocket"}, "Sec-Websocket-Version": {"8"}, "Sec-Websocket-Key": {"AAAAAAAAAAAAAAAAAAAAAA=="}}
	refusal, err := c.client("fra-1").Do(outdated)
	if err != nil || refusal.StatusCode != http.StatusUpgradeRequired {
		t.Fatalf("a handshake of version 8: %v, %v", refusal, err)
	}
	refusal.Body.Close()

	joined := open("/", "")
	if got := joined.Subprotocol(); got != "chat" {
		t.Errorf("the subprotocol is %q", got)
	}
	_ = joined.Write(ctx, websocket.MessageText, []byte("library")) // the read reports any error
	expect(joined, "Durable Objects cannot use library.ts")

	// The socket does not depend on the process. Its messages exceed the window of flow control.
	if got := c.request("fra-1", http.MethodGet, "chat/crash", ""); got.status == http.StatusOK {
		t.Fatal("the process has survived")
	}
	large := strings.Repeat("x", 30<<10)
	for range 8 {
		_ = joined.Write(ctx, websocket.MessageText, []byte(large))
		expect(joined, large)
	}
}

func TestUploadFromV8ReachesAnObjectWholeAndInOrder(t *testing.T) {
	needWorkerd(t)
	c := cluster{Cluster: clustertest.Start(t, devcluster.Config{Regions: []perigee.Region{"fra"}}), t: t, project: "testdata/rooms"}
	c.deployWorker("chat", onV8, `objects.Room.bindings = ["ROOM"]`)

	var numbers strings.Builder
	for i := range 100_000 {
		fmt.Fprintf(&numbers, "%9d ", i)
	}
	long, short := numbers.String(), numbers.String()[:100_000]

	for path, body := range map[string]string{"forwarded": long, "reused": short} {
		if got := c.request("fra-1", http.MethodPost, "chat/"+path, body); got.body != body {
			t.Errorf("%s: got status %d and %d bytes: %.200q", path, got.status, len(got.body), got.body)
		}
	}
	if got := c.request("fra-1", http.MethodPost, "chat/broken", short); !strings.Contains(got.body, "cut off") {
		t.Errorf("a failed upload gave status %d and %.200q", got.status, got.body)
	}
}
