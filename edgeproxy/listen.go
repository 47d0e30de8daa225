package edgeproxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/conn"
	_ "github.com/perigee-edge/perigee/edgeproxy/xconnect" // WebSockets over HTTP/2
	"github.com/perigee-edge/perigee/internal/sys/flow"
)

// Connection limits. Bodies have no size or duration limit here, as long as they make progress (stall.go).
const (
	maxHeaderReadBytes = 256 << 10        // request header bytes read; above maxHeaderBytes so that we can send our own error
	headerTimeout      = 10 * time.Second // also applies to TLS handshakes
	maxStreamsPerConn  = 100              // maximum concurrent HTTP/2 streams per connection
	maxHTTP2FrameSize  = 16 << 10         // maximum HTTP/2 frame size; the lowest value that the protocol allows
	uploadWindowBudget = 128 << 20        // growth of all HTTP/2 and HTTP/3 flow control windows together
	pingAfterIdle      = 30 * time.Second // idle time before an HTTP/2 connection is pinged
	pingTimeout        = 15 * time.Second // the connection is closed if a ping is not acknowledged in this time
	altSvcMaxAge       = 24 * time.Hour   // how long clients cache the HTTP/3 advertisement
)

// newServer returns the HTTP/1 and HTTP/2 server for the HTTPS listener or the plain one.
func (p *Proxy) newServer(withTLS bool) *http.Server {
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(!withTLS) // h2c with prior knowledge, as load balancers use it

	server := &http.Server{
		Handler:           p,
		Protocols:         &protocols,
		MaxHeaderBytes:    maxHeaderReadBytes,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       p.cfg.IdleTimeout,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          maxStreamsPerConn,
			MaxReadFrameSize:              maxHTTP2FrameSize,
			MaxReceiveBufferPerStream:     flow.MaxStreamWindow, // flow.NewHTTP2Conn starts with less
			MaxReceiveBufferPerConnection: flow.MaxConnWindow,
			SendPingTimeout:               pingAfterIdle,
			PingTimeout:                   pingTimeout,
			WriteByteTimeout:              p.cfg.StallTimeout,
		},
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			// The session holds the state that a connection's requests share. It closes a connection that cancels too many.
			ctx, s := conn.WithSession(ctx, func() { c.Close() })
			s.Conn = conn.Of(c)
			s.By, s.Passed = passthroughSender(s.Conn) // the gateway that tunneled this TLS connection here, if any
			return ctx
		},
		DisableGeneralOptionsHandler: true, // handle "OPTIONS *" ourselves, so that the response gets a Perigee-Receipt header
		ErrorLog:                     slog.NewLogLogger(p.log.Handler(), slog.LevelDebug),
	}
	p.limitHTTP2(server)

	if !withTLS {
		// plainHTTPHandler redirects to HTTPS if that is configured.
		// WatchReplies helps to tell a client that has half-closed its connection from one that is gone.
		server.Handler, server.ConnState = plainHTTPHandler{p}, conn.WatchReplies
	} else {
		// A client can resume its TLS session on another gateway.
		server.TLSConfig = p.withClusterTicketKeys(&tls.Config{
			MinVersion:     tls.VersionTLS12,
			GetCertificate: p.certs.getCertificate,
			NextProtos:     []string{"h2", "http/1.1", acme.Protocol},
		})
	}
	return server
}

// serveListener serves one listener until it is closed.
func (p *Proxy) serveListener(l listener) error {
	var err error
	if l.tls {
		err = l.server.ServeTLS(l.Listener, "", "")
	} else {
		err = l.server.Serve(l.Listener)
	}
	if errors.Is(err, http.ErrServerClosed) || (p.draining.Load() && errors.Is(err, net.ErrClosed)) {
		return nil
	}
	return fmt.Errorf("serve %s: %w", l.Addr(), err)
}
