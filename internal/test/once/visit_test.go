package once

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/coder/websocket"

	"github.com/perigee-edge/perigee"
)

// kind is a kind of request.
type kind struct {
	name      string
	method    string
	body      string
	keyed     bool // it has an Idempotency-Key
	worksOnce bool // the function refuses a second run
}

var (
	page   = kind{name: "page", method: "GET"}
	socket = kind{name: "socket", method: "GET"}
	stream = kind{name: "stream", method: "GET"}

	kinds = []kind{
		{name: "link", method: "GET", worksOnce: true},
		{name: "payment", method: "POST", body: "amount=5"},
		{name: "empty-payment", method: "POST"},
		{name: "keyed-payment", method: "POST", keyed: true, worksOnce: true},
		page,
		socket,
		stream,
	}
)

func (k kind) isIdempotent() bool { return k.method == "GET" || k.keyed }

// visit is one request, and what became of it.
type visit struct {
	kind
	allowance
	id       string
	released <-chan struct{} // the API responds once this is closed

	arrived atomic.Bool      // it waits for the API, or has ended
	runs    []perigee.Region // guarded by shop.mu
	err     error
}

// allowance says how a visit may differ from one successful run.
type allowance struct {
	replayed  bool             // the function asks for a second run
	mayRepeat bool             // if the request is idempotent
	excuses   func(error) bool // nil if the request must succeed
}

func anyError(error) bool { return true }

func isRestart(err error) bool { return websocket.CloseStatus(err) == websocket.StatusServiceRestart }

// isUnknownOutcome recognizes the documented error of a call whose primary was lost.
func isUnknownOutcome(err error) bool { return strings.Contains(err.Error(), "may or may not have") }

// send makes the request, and returns an error unless its response is complete.
func (v *visit) send(ctx context.Context, client *http.Client, query string) error {
	exchange := v.fetch
	if v.kind == socket {
		exchange = chat
	}

	text, err := exchange(ctx, client, fmt.Sprintf("/%s/%s?%s", v.name, v.id, query))
	if err == nil && strings.TrimSpace(text) != "done" {
		return fmt.Errorf("the response is %q", text)
	}
	return err
}

func (k kind) fetch(ctx context.Context, client *http.Client, target string) (string, error) {
	r, err := http.NewRequestWithContext(ctx, k.method, "https://shop.localhost"+target, strings.NewReader(k.body))
	if err != nil {
		return "", err
	}
	if k.keyed {
		r.Header.Set("Idempotency-Key", target)
	}

	resp, err := client.Do(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("status %d: %q", resp.StatusCode, text)
	}
	return string(text), err
}

func chat(ctx context.Context, client *http.Client, target string) (string, error) {
	conn, _, err := websocket.Dial(ctx, "wss://shop.localhost"+target, &websocket.DialOptions{HTTPClient: client})
	if err != nil {
		return "", err
	}
	defer conn.CloseNow()

	if err := conn.Write(ctx, websocket.MessageText, []byte("buy")); err != nil {
		return "", err
	}
	_, text, err := conn.Read(ctx)
	return string(text), err
}
