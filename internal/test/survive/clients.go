package survive

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

const (
	domain      = "perigee.internal"
	pieces      = 8 // 64 KiB chunks in a long response
	piecePause  = 100 * time.Millisecond
	clientTime  = time.Minute // request timeout
	maxReported = 20          // maximum number of failures to report
)

// clients sends local and forwarded requests to every node over each HTTP version, and checks that the
// responses are complete.
type clients struct {
	machines                   []*machine
	answered, cut, unavailable atomic.Int64 // excluding expected failures

	mu  sync.Mutex // guards why
	why []string
}

// faultWindow marks periods in which truncated responses are expected. Its counter is odd during such a period.
type faultWindow struct{ n atomic.Uint64 }

func (e *faultWindow) begin()    { e.n.Add(1) }
func (e *faultWindow) end()      { e.n.Add(1) }
func (e *faultWindow) now() bool { return e.n.Load()%2 == 1 }

// failureExpected reports whether a failure is currently expected. The returned counter lets the caller detect a period
// that began and ended during a request.
func (c *caller) failureExpected(runs *machine) (now bool, n uint64) {
	all := []*faultWindow{&c.gateway.away, &runs.away}
	if runs != c.gateway {
		all = append(all, &runs.oldHandover)
	}
	if c.version == http3Version {
		all = append(all, &c.gateway.oldHandover)
	}
	for _, e := range all {
		now, n = now || e.now(), n+e.n.Load()
	}
	return now, n
}

// run sends requests until stop is called. stop waits for the clients to finish.
func (c *clients) run(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var callers []*caller
	for _, gateway := range c.machines {
		for version := range transports(ctx, gateway) {
			caller := &caller{gateway: gateway, version: version, ctx: ctx}
			callers = append(callers, caller)
			for _, long := range []bool{false, true} {
				wg.Go(func() {
					for n := 0; ctx.Err() == nil; n++ {
						c.sendRequest(ctx, caller, c.machines[n%len(c.machines)], n/len(c.machines)%2 == 1, long)
						pause(ctx, 10*time.Millisecond)
					}
				})
			}
		}
	}
	return func() {
		cancel()
		wg.Wait()
		for _, caller := range callers {
			for _, client := range caller.clients {
				client.CloseIdleConnections()
			}
		}
	}
}

// caller sends requests to one gateway with one HTTP version over shared connections. It opens new connections
// after the gateway is killed.
type caller struct {
	gateway *machine
	version int
	ctx     context.Context // canceling it closes all connections

	mu      sync.Mutex // guards the fields below
	life    uint64
	clients []*http.Client // the last is in use
}

func (c *caller) client() *http.Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	if life := c.gateway.away.n.Load(); len(c.clients) == 0 || c.life != life {
		c.life, c.clients = life, append(c.clients, &http.Client{Transport: transports(c.ctx, c.gateway)[c.version], Timeout: clientTime})
	}
	return c.clients[len(c.clients)-1]
}

// sendRequest sends a request and checks the response. POST exercises requests that cannot be retried.
func (c *clients) sendRequest(ctx context.Context, by *caller, runs *machine, post, long bool) {
	excused, before := by.failureExpected(runs)
	err := request(ctx, by.client(), functionOn(runs, long), post, long)
	if _, after := by.failureExpected(runs); excused || after != before || ctx.Err() != nil {
		return
	}
	c.answered.Add(1)
	switch {
	case err == nil:
		return
	case errors.Is(err, errUnavailable):
		c.unavailable.Add(1)
		return
	}
	c.cut.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.why) < maxReported {
		c.why = append(c.why, fmt.Sprintf("%s: gateway %s, worker %s: %v", time.Now().UTC().Format("15:04:05.000"), by.gateway.region, runs.region, err))
	}
}

// functionOn returns the name of the function that is pinned to m.
func functionOn(m *machine, long bool) string {
	if long {
		return "long-" + string(m.region)
	}
	return "short-" + string(m.region)
}

// errUnavailable is a clean rejection: the function did not run.
var errUnavailable = errors.New("503")

func request(ctx context.Context, client *http.Client, function string, post, long bool) error {
	method, body, want := http.MethodGet, io.Reader(nil), len(function)
	if post {
		method, body = http.MethodPost, bytes.NewReader(make([]byte, 100))
	}
	if long {
		want = pieces * 64 << 10
	}
	r, err := http.NewRequestWithContext(ctx, method, "https://"+function+"."+domain, body)
	if err != nil {
		return err
	}
	if t, ok := client.Transport.(*http.Transport); ok && t.TLSClientConfig == nil {
		r.URL.Scheme = "http"
	}
	resp, err := client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return fmt.Errorf("%s %s %s: %d bytes of %d: %w", resp.Proto, method, function, len(b), want, err)
	case resp.StatusCode == http.StatusServiceUnavailable:
		return fmt.Errorf("%s %s %s: %w: %s", resp.Proto, method, function, errUnavailable, b)
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%s %s %s: %s: %s", resp.Proto, method, function, resp.Status, b)
	case len(b) != want:
		return fmt.Errorf("%s %s %s: %d bytes of %d", resp.Proto, method, function, len(b), want)
	}
	return nil
}

// http3Version is the index of HTTP/3 in the result of transports.
const http3Version = 2

// transports returns a standard Go transport for each HTTP version, the first without TLS. HTTP/3 connections
// are closed when ctx is done, because http3 leaks a connection that has refused a request.
func transports(ctx context.Context, m *machine) []http.RoundTripper {
	dial := func(addr string) func(context.Context, string, string) (net.Conn, error) {
		return func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	}
	var two http.Protocols
	two.SetHTTP2(true)
	return []http.RoundTripper{
		// Use a short idle timeout, because an HTTP/1 request that races with the server closing the connection
		// fails.
		&http.Transport{DialContext: dial(m.http), IdleConnTimeout: 500 * time.Millisecond},
		&http.Transport{DialContext: dial(m.https), TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, Protocols: &two},
		&http3.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, QUICConfig: &quic.Config{KeepAlivePeriod: time.Second}, Dial: func(dial context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
			conn, err := quic.DialAddrEarly(dial, m.https, t, q)
			if err == nil {
				context.AfterFunc(ctx, func() { _ = conn.CloseWithError(0, "") })
			}
			return conn, err
		}},
	}
}

// settle waits until every gateway can serve every node's functions.
func (c *clients) settle(ctx context.Context) error {
	for _, gateway := range c.machines {
		client := &http.Client{Transport: transports(ctx, gateway)[0], Timeout: clientTime}
		defer client.CloseIdleConnections()
		for _, runs := range c.machines {
			if err := retry(ctx, func() error { return request(ctx, client, functionOn(runs, false), false, false) }); err != nil {
				return fmt.Errorf("ask %s: %w", gateway.region, err)
			}
		}
	}
	return nil
}
