package network

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

const maxHeaderBytes = 64 << 10

// httpProxy passes a container's plain HTTP requests to Config.Outbound.
type httpProxy struct {
	network *Network
	server  *http.Server
	proxy   *httputil.ReverseProxy
}

type destinationKey struct{}

func destinationOf(r *http.Request) origin.Origin {
	return r.Context().Value(destinationKey{}).(origin.Origin)
}

func newHTTPProxy(n *Network) *httpProxy {
	p := &httpProxy{network: n}
	errorLog := slog.NewLogLogger(slog.Default().Handler(), slog.LevelDebug) // a program must not fill the node's log
	p.proxy = &httputil.ReverseProxy{
		Rewrite:      p.rewrite,
		Transport:    p,
		ErrorHandler: p.fail,
		ErrorLog:     errorLog,
		BufferPool:   new(bufferPool),
	}
	p.server = &http.Server{
		Handler:        p,
		Protocols:      new(http.Protocols),
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       errorLog,
		BaseContext: func(l net.Listener) context.Context {
			return context.WithValue(n.ctx, destinationKey{}, l.(*singleListener).to)
		},
		DisableGeneralOptionsHandler: true,
	}
	p.server.Protocols.SetHTTP1(true)
	p.server.Protocols.SetUnencryptedHTTP2(true)
	return p
}

// serve handles the requests of a connection until it is closed. The program's bytes come from r.
func (p *httpProxy) serve(conn net.Conn, r io.Reader, to origin.Origin) {
	open, closed := context.WithCancel(p.network.ctx)
	defer closed()
	_ = p.server.Serve(&singleListener{conn: &sniffedConn{conn, r, closed}, to: to}) // returns once it has accepted conn
	<-open.Done()
}

// ServeHTTP implements http.Handler.
func (p *httpProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch waits := r.Header.Get("Expect") != ""; {
	case waits && r.ContentLength == 0:
		w.WriteHeader(http.StatusContinue) // without it, botocore misreads the next response on the connection
	case !waits && r.ContentLength != 0:
		_ = http.NewResponseController(w).EnableFullDuplex() // both protocols support it
		defer r.Body.Close()                                 // otherwise the server would race with its own next read
	}
	p.proxy.ServeHTTP(verbatimWriter{w}, r.WithContext(p.network.config.Context(r.Context())))
}

// rewrite addresses a request to the destination of its connection, whatever its URL and Host say.
func (p *httpProxy) rewrite(r *httputil.ProxyRequest) {
	to := destinationOf(r.In)
	to.Scheme = "http"
	if p.network.allows(to, origin.HTTP2) && (r.In.ProtoMajor == 2 || !p.network.allows(to, "http")) {
		to.Scheme = origin.HTTP2
	}
	r.Out.URL.Scheme, r.Out.URL.Host, r.Out.RequestURI = to.Scheme, to.Authority(), ""
	if strings.HasSuffix(to.Host, internalSuffix) {
		r.Out.Host = r.Out.URL.Host
	}
	if r.Out.Body == nil {
		r.Out.Body = http.NoBody
	}
	r.Out.URL.RawQuery = r.In.URL.RawQuery // keep the parts that Go cannot parse
	r.Out.Close = r.In.Close               // ReverseProxy has cleared it
	r.Out.Trailer = r.In.Trailer           // the server fills this map at the end of the body
	for _, name := range []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if values := r.In.Header[name]; values != nil { // ReverseProxy has removed them
			r.Out.Header[name] = values
		}
	}
}

// RoundTrip implements http.RoundTripper. It presents an accepted WebSocket as ReverseProxy expects it.
func (p *httpProxy) RoundTrip(r *http.Request) (*http.Response, error) {
	if !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return p.network.config.Outbound.RoundTrip(r)
	}
	resp, conn, err := egress.OpenWebSocket(p.network.config.Outbound, r)
	if err != nil || conn == nil {
		return resp, err
	}
	resp.Body.Close()
	resp.StatusCode, resp.Body = http.StatusSwitchingProtocols, conn
	resp.Header.Set("Connection", "Upgrade")
	resp.Header.Set("Upgrade", "websocket")
	resp.Header.Set("Sec-Websocket-Accept", egress.WebSocketAccept(r.Header.Get("Sec-Websocket-Key")))
	return resp, nil
}

func (p *httpProxy) fail(w http.ResponseWriter, r *http.Request, err error) {
	status := http.StatusBadGateway
	if errors.As(err, new(interface{ Denied() bool })) {
		status = http.StatusForbidden
	} else if errors.As(err, new(interface{ Limited() bool })) {
		status = http.StatusServiceUnavailable
	}
	err = explain(destinationOf(r), err)
	p.network.log(err)
	http.Error(w, err.Error(), status)
}

// verbatimWriter undoes changes that net/http makes to the headers of a response.
type verbatimWriter struct{ http.ResponseWriter }

// Unwrap is for http.ResponseController.
func (w verbatimWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w verbatimWriter) WriteHeader(status int) {
	h := w.Header()
	if _, ok := h["Content-Type"]; !ok {
		h["Content-Type"] = nil // do not guess one
	}
	for name, values := range h {
		if strings.HasPrefix(name, "X-Amz-Meta-") { // S3 sends lower case, and boto3 takes its keys from the spelling
			delete(h, name)
			h[strings.ToLower(name)] = values
		}
	}
	w.ResponseWriter.WriteHeader(status)
}

// sniffedConn is a connection whose first bytes are buffered in r.
type sniffedConn struct {
	net.Conn
	r       io.Reader
	onClose func()
}

func (c *sniffedConn) Read(p []byte) (int, error) { return c.r.Read(p) }

func (c *sniffedConn) Close() error {
	defer c.onClose()
	return c.Conn.Close()
}

// singleListener gives one connection to an http.Server.
type singleListener struct {
	conn     net.Conn
	to       origin.Origin
	accepted bool
}

func (l *singleListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

func (l *singleListener) Addr() net.Addr { return l.conn.LocalAddr() }
func (*singleListener) Close() error     { return nil }

// bufferPool implements httputil.BufferPool.
type bufferPool struct{ pool sync.Pool }

type buffer [32 << 10]byte

func (p *bufferPool) Get() []byte {
	if b, ok := p.pool.Get().(*buffer); ok {
		return b[:]
	}
	return new(buffer)[:]
}

func (p *bufferPool) Put(b []byte) { p.pool.Put((*buffer)(b)) }
