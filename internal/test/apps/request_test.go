package apps

import (
	"cmp"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"
)

// request is a [[request]] of an app.toml. Status and Contains are checked on the reference too, so that an app that
// fails in the same way on both sides does not pass.
type request struct {
	Path     string            `toml:"path"`
	Method   string            `toml:"method"` // default: GET, or POST if there is a body
	Headers  map[string]string `toml:"headers"`
	Body     string            `toml:"body"`
	Message  string            `toml:"message"`  // if set, it is sent on a WebSocket, and the first message received is the body
	Status   int               `toml:"status"`   // default: 200
	Contains string            `toml:"contains"` // text that the response body must contain
	Compare  []string          `toml:"compare"`  // headers to compare in addition to comparedHeaders
	Ignore   []string          `toml:"ignore"`   // headers of comparedHeaders not to compare
	Mask     []string          `toml:"mask"`     // regular expressions for text that varies, such as timestamps
	Poll     bool              `toml:"poll"`     // repeat the request until Status and Contains hold
	Figure   string            `toml:"figure"`   // the name under which benchmarks report its latency

	name        string
	perigeeOnly bool // there is no reference response to compare with
}

var comparedHeaders = []string{"content-type", "location", "set-cookie"}

// requestTimeout bounds one request, and also polling.
const requestTimeout = 90 * time.Second

// client sends the requests for one app to one side.
type client struct {
	http   *http.Client
	origin string
	fuel   map[string]float64 // see app.fuel
	fuelMu sync.Mutex         // guards the writes to fuel
}

func newClient(t *testing.T, a *app, addr string) *client {
	jar, err := cookiejar.New(nil)
	check(t, err)
	transport := &http.Transport{DisableCompression: true, DisableKeepAlives: true, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}}
	return &client{origin: "http://" + a.host(), fuel: map[string]float64{}, http: &http.Client{
		Transport: transport, Jar: jar, Timeout: requestTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

func (r request) method() string {
	if r.Body != "" {
		return cmp.Or(r.Method, http.MethodPost)
	}
	return cmp.Or(r.Method, http.MethodGet)
}

// observe sends a request and returns the compared parts of the response as text: status, headers, empty line, body.
func (c *client) observe(r request) (string, error) {
	for deadline := time.Now().Add(requestTimeout); ; time.Sleep(200 * time.Millisecond) {
		text, err := c.observeOnce(r)
		if err == nil || !r.Poll || time.Now().After(deadline) {
			return text, err
		}
	}
}

func (c *client) observeOnce(r request) (string, error) {
	return c.observeUntil(context.Background(), r)
}

func (c *client) observeUntil(ctx context.Context, r request) (string, error) {
	req, err := http.NewRequestWithContext(ctx, r.method(), c.origin+r.Path, strings.NewReader(r.Body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Accept-Encoding", "identity")
	for name, value := range r.Headers {
		req.Header.Set(name, value)
	}
	if r.Message != "" {
		return c.observeSocket(req, r)
	}

	resp, err := c.http.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body := readBody(resp)
	c.fuelMu.Lock()
	c.fuel[r.Path] = receiptFuel(resp)
	c.fuelMu.Unlock()

	if resp.StatusCode != cmp.Or(r.Status, http.StatusOK) || !strings.Contains(body, r.Contains) {
		return "", &unexpectedResponse{r, resp.StatusCode, body}
	}
	text := fmt.Sprintln(resp.StatusCode)
	for _, name := range slices.Concat(comparedHeaders, r.Compare) {
		for _, value := range resp.Header.Values(name) {
			if !slices.Contains(r.Ignore, name) {
				text += name + ": " + value + "\n"
			}
		}
	}
	text += "\n" + body
	for _, pattern := range r.Mask {
		text = regexp.MustCompile(pattern).ReplaceAllString(text, "[masked]")
	}
	return text, nil
}

func (c *client) observeSocket(handshake *http.Request, r request) (string, error) {
	ctx, cancel := context.WithTimeout(handshake.Context(), requestTimeout)
	defer cancel()
	conn, _, err := websocket.Dial(ctx, handshake.URL.String(), &websocket.DialOptions{HTTPClient: c.http, HTTPHeader: handshake.Header})
	if err != nil {
		return "", err
	}
	defer conn.CloseNow()

	_ = conn.Write(ctx, websocket.MessageText, []byte(r.Message)) // the read reports any error
	_, text, err := conn.Read(ctx)
	if err == nil && !strings.Contains(string(text), r.Contains) {
		err = fmt.Errorf("got the message %q, want one containing %q", text, r.Contains)
	}
	return string(text), err
}

// unexpectedResponse lacks the Status or the text that its request expects.
type unexpectedResponse struct {
	request request
	status  int
	body    string
}

func (e *unexpectedResponse) Error() string {
	return fmt.Sprintf("got status %d and body %.1000q, want status %d and a body containing %q", e.status, e.body, cmp.Or(e.request.Status, http.StatusOK), e.request.Contains)
}

// readBody returns the decompressed body, followed by a marker if it did not end normally.
func readBody(resp *http.Response) string {
	var body io.Reader = resp.Body
	if resp.Header.Get("Content-Encoding") == "gzip" {
		var err error
		if body, err = gzip.NewReader(body); err != nil {
			return "[invalid gzip]"
		}
	}
	b, err := io.ReadAll(body)
	if err != nil {
		return string(b) + "[broken]"
	}
	return string(b)
}

// difference shows two texts from shortly before the first byte in which they differ.
func difference(want, got string) string {
	at := 0
	for at < min(len(want), len(got)) && want[at] == got[at] {
		at++
	}
	from := max(0, at-120)
	oneLine := strings.NewReplacer("\n", `\n`).Replace
	return fmt.Sprintf("responses differ at byte %d\nreference: %.600s\nperigee:   %.600s", at, oneLine(want[from:]), oneLine(got[from:]))
}
