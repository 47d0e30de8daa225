package dev

import (
	"context"
	"errors"
	"fmt"
	"html"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// functionProxy serves the function at http://localhost:PORT, or an error page if its last deploy failed.
type functionProxy struct {
	cluster   *devcluster.Cluster
	stderr    io.Writer
	label     func(name string) string // see session.label
	address   string
	transport http.RoundTripper // transport to the first node

	showsRouteHost atomic.Bool // see Config.RouteHost and handleRefusedAddress
	hasResponded   atomic.Bool

	warmAdvisor warmAdvisor

	mu              sync.Mutex // guards the fields below
	functionName    string
	cancelLogStream func() // stops following the log of the previous name
	deployError     string // the error of the last deploy; "" = none
	logLines        map[string][]string
	requestOrder    []string // request IDs with buffered logs, oldest first
	logUpdated      chan struct{}
}

// startProxy starts the local HTTP proxy, which runs until ctx is canceled.
func (d *session) startProxy(ctx context.Context, l net.Listener, name string) *functionProxy {
	fr := &functionProxy{
		cluster:         d.cluster,
		address:         d.Address.url(l),
		functionName:    name,
		cancelLogStream: func() {},
		stderr:          d.Stderr,
		label:           d.label,
		transport:       d.cluster.Client(d.cluster.Members()[0]).Transport,
		logLines:        map[string][]string{},
		logUpdated:      make(chan struct{}),
	}
	fr.showsRouteHost.Store(d.RouteHost)

	server := &http.Server{
		Handler:           fr,
		ReadHeaderTimeout: time.Minute,
		ErrorLog:          slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}
	context.AfterFunc(ctx, func() { server.Close() })
	go func() { _ = server.Serve(l) }() // returns when ctx is canceled
	go fr.streamLogs(ctx, d.startedAt)
	return fr
}

// setFunction sets the function to serve.
func (f *functionProxy) setFunction(name string) {
	if f == nil { // --tour runs without the proxy
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.functionName != name {
		f.functionName = name
		f.cancelLogStream()
	}
}

// reconnectLogs makes the log include the nodes that have joined.
func (f *functionProxy) reconnectLogs() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cancelLogStream()
}

// setDeployResult records the result of the last deploy.
func (f *functionProxy) setDeployResult(err error) {
	if f == nil { // --tour runs without the proxy
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.deployError = ""
	if err != nil {
		f.deployError = err.Error()
	}
}

// routeHostFor returns the host to which the proxy sends a local request. LABEL.localhost stands in for the function's
// wildcard route. Other hosts lead to the function's own address, or to its first route if the path is not served there.
// A function that is shown the route's host is promised that of the first.
func routeHostFor(d *perigee.Desired, fn *perigee.Function, r *http.Request, showsRouteHost bool) string {
	routes := fn.Live.Manifest.Routes
	local := strings.ToLower((&url.URL{Host: r.Host}).Hostname())
	label, isSubdomain := strings.CutSuffix(local, ".localhost")
	wildcard := slices.IndexFunc(routes, func(r perigee.Route) bool { return manifest.IsWildcard(r.Host) && r.Redirect == "" })
	if isSubdomain && d.Lookup(local, r.URL.Path) != fn && wildcard >= 0 && perigee.CheckLabel(label) == nil {
		return strings.Replace(routes[wildcard].Host, "*", label, 1)
	}

	if own := manifest.OwnHost(&fn.Live.Manifest, d); !showsRouteHost && d.Lookup(own, r.URL.Path) == fn {
		return own
	}
	return manifest.RoutedSampleHost(d, fn.Routes(d.Domain)[0].Host)
}

// receiptIDPattern matches the request ID in a receipt.
var receiptIDPattern = regexp.MustCompile(`\bid=([0-9a-f]+)`)

// ServeHTTP passes a request to the first node.
func (f *functionProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	problem, name := f.deployError, f.functionName
	f.mu.Unlock()
	if problem != "" {
		writeErrorPage(w, r, problem)
		return
	}
	m := f.cluster.Members()[0]
	fn := m.View().Desired.Functions[name]
	if fn == nil {
		writeErrorPage(w, r, "the first deploy has not finished: try again in a moment")
		return
	}
	if len(fn.Routes(m.View().Desired.Domain)) == 0 {
		writeErrorPage(w, r, "the function has no route")
		return
	}
	pages := source.IsPython(fn.Live.Manifest.Source) // Python frameworks hide exceptions behind generic error pages
	showsRouteHost := f.showsRouteHost.Load()
	host := routeHostFor(m.View().Desired, fn, r, showsRouteHost)
	local, public := "http://"+r.Host, "https://"+host
	var isUploaded atomic.Bool
	trace := &httptrace.ClientTrace{WroteRequest: func(info httptrace.WroteRequestInfo) { isUploaded.Store(info.Err == nil) }}
	proxy := httputil.ReverseProxy{
		Transport:     f.transport,
		FlushInterval: -1,
		ErrorLog:      slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.Host = "https", host, host
			p.Out.URL.RawQuery = r.URL.RawQuery // keep the parts that Go cannot parse
			if !showsRouteHost {
				p.Out.Header.Set(reqctx.DevOriginHeader, r.Host)
				return
			}

			// The function's same-origin checks compare these headers with the route's host.
			p.Out.Header.Del(reqctx.DevOriginHeader)
			replaceOrigin(p.Out.Header, "Origin", local, public)
			replaceOrigin(p.Out.Header, "Referer", local, public)
		},
		ModifyResponse: func(resp *http.Response) error {
			if r.ContentLength != 0 && !isUploaded.Load() {
				// The rest may never be read. An exceeded limit makes net/http announce a close, and delay it for the client.
				_, _ = http.MaxBytesReader(w, io.NopCloser(strings.NewReader("x")), 0).Read(make([]byte, 1))
				resp.Body = io.NopCloser(resp.Body) // Close would wait for the upload; the request's context ends the stream
			}
			if !showsRouteHost {
				f.handleRefusedAddress(r, resp, public)
			}
			replaceOrigin(resp.Header, "Location", public, local) // the gateway or the app's settings may name the route
			f.warmAdvisor.observe(r, resp.StatusCode)
			if id := receiptIDPattern.FindStringSubmatch(resp.Header.Get("Perigee-Receipt")); resp.StatusCode == http.StatusInternalServerError && (resp.ContentLength == 0 || pages) && id != nil {
				if text := strings.Join(f.awaitLogLines(r.Context(), id[1]), "\n"); (resp.ContentLength == 0 && text != "") || strings.Contains(text, "Traceback") {
					return functionLogError(text)
				}
			}
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) { writeErrorPage(w, r, err.Error()) },
	}

	// Without full duplex, net/http discards the unread part of a body as soon as the response begins.
	_ = http.NewResponseController(w).EnableFullDuplex() // HTTP/1 supports it
	proxy.ServeHTTP(w, r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
}

// replaceOrigin changes the origin of the URL in a header, if it is from.
func replaceOrigin(h http.Header, name, from, to string) {
	if rest, ok := strings.CutPrefix(h.Get(name), from); ok && (rest == "" || rest[0] == '/') {
		h.Set(name, to+rest)
	}
}

// functionLogError is the log output of a failed request.
type functionLogError string

func (f functionLogError) Error() string { return string(f) }

// writeErrorPage responds with an error as HTML or plain text.
func writeErrorPage(w http.ResponseWriter, r *http.Request, text string) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Connection", "close") // an upload may be unfinished
	if !strings.Contains(r.Header.Get("Accept"), "text/html") {
		http.Error(w, text, http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(http.StatusInternalServerError)
	fmt.Fprintf(w, "<!doctype html><title>%s</title><body style=\"font: 16px/1.5 monospace; margin: 3em; white-space: pre-wrap\">%s</body>\n",
		"Function error", html.EscapeString(text))
}

// streamLogs prints the function's log from start on, and keeps the lines of recent requests.
func (f *functionProxy) streamLogs(ctx context.Context, start time.Time) {
	last := start // time of the last printed line, to skip duplicates after reconnecting
	detours := 0
	for attempt := 0; ctx.Err() == nil; attempt++ {
		ctx, cancel := context.WithCancel(ctx)
		since := last
		f.mu.Lock()
		name := f.functionName
		f.cancelLogStream = cancel
		f.mu.Unlock()
		members := f.cluster.Members() // try each in turn, because nodes outside the residency refuse
		_ = members[attempt%len(members)].Client().Logs(ctx, name, admin.LogsQuery{Follow: true}, func(e admin.LogEvent) error {
			if e.Omitted != "" && detours < len(members) { // another node may be inside the jurisdiction of those lines
				detours++
				return errors.New(e.Omitted)
			}
			if e.Line != nil && e.Line.Time.After(since) {
				last = e.Line.Time
				fmt.Fprintln(f.stderr, f.label(name)+e.Line.Text)
				f.bufferLogLine(e.Line.Request, e.Line.Text)
			}
			return nil
		})
		backoff.Sleep(ctx, 100*time.Millisecond) // retry, because the function may not be deployed yet
		cancel()
	}
}

const maxBufferedRequestLogs = 100 // number of requests whose log lines are buffered

func (f *functionProxy) bufferLogLine(request, line string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, known := f.logLines[request]; !known {
		f.requestOrder = append(f.requestOrder, request)
		if len(f.requestOrder) > maxBufferedRequestLogs {
			delete(f.logLines, f.requestOrder[0])
			f.requestOrder = f.requestOrder[1:]
		}
	}
	f.logLines[request] = append(f.logLines[request], line)
	close(f.logUpdated)
	f.logUpdated = make(chan struct{})
}

// awaitLogLines returns the log lines of a request, waiting up to a second for them.
func (f *functionProxy) awaitLogLines(ctx context.Context, request string) []string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for {
		f.mu.Lock()
		lines, updated := f.logLines[request], f.logUpdated
		f.mu.Unlock()
		if len(lines) > 0 {
			return lines
		}
		select {
		case <-updated:
		case <-ctx.Done():
			return nil
		}
	}
}
