package edgeproxy

//lint:file-ignore SA1019 only the deprecated server API of package http2 can serve a wrapped connection

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"

	"golang.org/x/net/http2"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/sys/flow"
)

// unencryptedHTTP2 is the key of http.Server.TLSNextProto for HTTP/2 without TLS.
const unencryptedHTTP2 = "unencrypted_http2"

// limitHTTP2 puts the server's HTTP/2 connections under the frame budget and the budget for upload windows.
func (p *Proxy) limitHTTP2(server *http.Server) {
	h2 := newHTTP2Server(server)
	serve := func(c net.Conn, h http.Handler, prefaced bool) {
		ctx := h.(interface{ BaseContext() context.Context }).BaseContext() // as in http2.ConfigureServer
		limited := conn.NewBudgetConn(c, p.cfg.StallTimeout, &conn.SessionOf(ctx).Budget, p.metrics.connsClosedForFrameFlood.Inc, prefaced)
		limited = flow.NewHTTP2Conn(limited, p.flowWindowMemory.Open(), prefaced)
		h2.ServeConn(limited, &http2.ServeConnOpts{Context: ctx, Handler: h, SawClientPreface: prefaced})
	}

	server.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){
		http2.NextProtoTLS: func(_ *http.Server, c *tls.Conn, h http.Handler) { serve(c, h, false) },
		unencryptedHTTP2: func(_ *http.Server, c *tls.Conn, h http.Handler) {
			serve(c.NetConn().(interface{ UnencryptedNetConn() net.Conn }).UnencryptedNetConn(), h, true)
		},
	}
}

// newHTTP2Server returns an HTTP/2 server that has the settings of server and shuts down with it. Its connections must
// get no BaseConfig, which would put each on a copy of the server that Shutdown does not reach.
func newHTTP2Server(server *http.Server) *http2.Server {
	// A server that was passed to ConfigureServer ignores its TLSNextProto hooks. A second server, which has no listener,
	// therefore takes that role.
	owner := &http.Server{
		MaxHeaderBytes: server.MaxHeaderBytes,
		IdleTimeout:    server.IdleTimeout,
		HTTP2:          server.HTTP2,
		ErrorLog:       server.ErrorLog,
	}
	h2 := &http2.Server{}
	if err := http2.ConfigureServer(owner, h2); err != nil {
		panic(err) // only an invalid TLS configuration fails, and owner has none
	}

	// This only sends GOAWAY, and cannot fail. The first server waits for the connections.
	server.RegisterOnShutdown(func() { _ = owner.Shutdown(context.Background()) })
	return h2
}

// checkHTTP2Limits notices an HTTP/2 request whose connection did not pass through the hooks of limitHTTP2.
func (p *Proxy) checkHTTP2Limits(r *http.Request, session *conn.Session) {
	if budget := session.BudgetOf(r); budget != nil && !budget.Enforced() {
		p.lacksHTTP2Limits.Store(true)
	}
}

// LacksHTTP2Limits reports whether the gateway has served an HTTP/2 connection without limits on its frames and upload
// windows. That happens if it was built with a Go release that bypasses http.Server.TLSNextProto.
func (p *Proxy) LacksHTTP2Limits() bool { return p.lacksHTTP2Limits.Load() }
