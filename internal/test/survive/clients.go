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

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	domain              = "perigee.internal"
	longResponseChunks  = 8 // 64 KiB chunks in a long response
	chunkInterval       = 100 * time.Millisecond
	requestTimeout      = time.Minute
	maxReportedFailures = 20 // maximum number of failures to report
)

// clients sends local and forwarded requests to every node over each HTTP version, and checks that the
// responses are complete.
type clients struct {
	machines                          []*nodeProcess
	completed, truncated, unavailable atomic.Int64 // excluding expected failures

	mu       sync.Mutex // guards failures
	failures []string
}

// faultWindow marks periods in which truncated responses are expected. Its counter is odd during such a period.
type faultWindow struct{ transitions atomic.Uint64 }

func (e *faultWindow) begin()       { e.transitions.Add(1) }
func (e *faultWindow) end()         { e.transitions.Add(1) }
func (e *faultWindow) active() bool { return e.transitions.Load()%2 == 1 }

// failureExpected reports whether a failure is currently expected. The returned counter lets the caller detect a period
// that began and ended during a request.
func (c *gatewayClient) failureExpected(runs *nodeProcess) (now bool, n uint64) {
	all := []*faultWindow{&c.gateway.downtime, &runs.downtime}
	if runs != c.gateway {
		all = append(all, &runs.oldHandover)
	}
	if c.httpVersion == http3Index {
		all = append(all, &c.gateway.oldHandover)
	}
	for _, e := range all {
		now, n = now || e.active(), n+e.transitions.Load()
	}
	return now, n
}

// run sends requests until stop is called. stop waits for the clients to finish.
func (c *clients) run(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var callers []*gatewayClient
	for _, gateway := range c.machines {
		for version := range transports(ctx, gateway) {
			caller := &gatewayClient{gateway: gateway, httpVersion: version, ctx: ctx}
			callers = append(callers, caller)
			for _, long := range []bool{false, true} {
				wg.Go(func() {
					for n := 0; ctx.Err() == nil; n++ {
						c.sendRequest(ctx, caller, c.machines[n%len(c.machines)], n/len(c.machines)%2 == 1, long)
						backoff.Sleep(ctx, 10*time.Millisecond)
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

// gatewayClient sends requests to one gateway with one HTTP version over shared connections. It opens new connections
// after the gateway is killed.
type gatewayClient struct {
	gateway     *nodeProcess
	httpVersion int
	ctx         context.Context // canceling it closes all connections

	mu           sync.Mutex // guards the fields below
	gatewayEpoch uint64
	clients      []*http.Client // the last is in use
}

func (c *gatewayClient) client() *http.Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	if life := c.gateway.downtime.transitions.Load(); len(c.clients) == 0 || c.gatewayEpoch != life {
		c.gatewayEpoch, c.clients = life, append(c.clients, &http.Client{Transport: transports(c.ctx, c.gateway)[c.httpVersion], Timeout: requestTimeout})
	}
	return c.clients[len(c.clients)-1]
}

// sendRequest sends a request and checks the response. POST exercises requests that cannot be retried.
func (c *clients) sendRequest(ctx context.Context, by *gatewayClient, runs *nodeProcess, post, long bool) {
	excused, before := by.failureExpected(runs)
	err := checkResponse(ctx, by.client(), pinnedFunctionName(runs, long), post, long)
	if _, after := by.failureExpected(runs); excused || after != before || ctx.Err() != nil {
		return
	}
	c.completed.Add(1)
	switch {
	case err == nil:
		return
	case errors.Is(err, errUnavailable):
		c.unavailable.Add(1)
		return
	}
	c.truncated.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.failures) < maxReportedFailures {
		c.failures = append(c.failures, fmt.Sprintf("%s: gateway %s, worker %s: %v", time.Now().UTC().Format("15:04:05.000"), by.gateway.region, runs.region, err))
	}
}

// pinnedFunctionName returns the name of the function that is pinned to m.
func pinnedFunctionName(m *nodeProcess, long bool) string {
	if long {
		return "long-" + string(m.region)
	}
	return "short-" + string(m.region)
}

// errUnavailable is a clean rejection: the function did not run.
var errUnavailable = errors.New("503 Service Unavailable")

func checkResponse(ctx context.Context, client *http.Client, function string, post, long bool) error {
	method, body, want := http.MethodGet, io.Reader(nil), len(function)
	if post {
		method, body = http.MethodPost, bytes.NewReader(make([]byte, 100))
	}
	if long {
		want = longResponseChunks * 64 << 10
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
		return fmt.Errorf("%s %s %s: received %d of %d bytes: %w", resp.Proto, method, function, len(b), want, err)
	case resp.StatusCode == http.StatusServiceUnavailable:
		return fmt.Errorf("%s %s %s: %w: %s", resp.Proto, method, function, errUnavailable, b)
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%s %s %s: %s: %s", resp.Proto, method, function, resp.Status, b)
	case len(b) != want:
		return fmt.Errorf("%s %s %s: received %d of %d bytes", resp.Proto, method, function, len(b), want)
	}
	return nil
}

// http3Index is the index of HTTP/3 in the result of transports.
const http3Index = 2

// transports returns a standard Go transport for each HTTP version, the first without TLS. HTTP/3 connections
// are closed when ctx is done, because http3 leaks a connection that has refused a request.
func transports(ctx context.Context, m *nodeProcess) []http.RoundTripper {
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
		&http.Transport{DialContext: dial(m.httpAddr), IdleConnTimeout: 500 * time.Millisecond},
		&http.Transport{
			DialContext:     dial(m.httpsAddr),
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
			Protocols:       &two,
		},
		&http3.Transport{
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
			QUICConfig:      &quic.Config{KeepAlivePeriod: time.Second},
			Dial: func(dial context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
				conn, err := quic.DialAddrEarly(dial, m.httpsAddr, t, q)
				if err == nil {
					context.AfterFunc(ctx, func() { _ = conn.CloseWithError(0, "") })
				}
				return conn, err
			},
		},
	}
}

// waitAllServing waits until every gateway can serve every node's functions.
func (c *clients) waitAllServing(ctx context.Context) error {
	for _, gateway := range c.machines {
		client := &http.Client{Transport: transports(ctx, gateway)[0], Timeout: requestTimeout}
		defer client.CloseIdleConnections()
		for _, runs := range c.machines {
			if err := retry(ctx, func() error { return checkResponse(ctx, client, pinnedFunctionName(runs, false), false, false) }); err != nil {
				return fmt.Errorf("request to the gateway in %s: %w", gateway.region, err)
			}
		}
	}
	return nil
}
