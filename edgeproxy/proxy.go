package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// Proxy serves a node's client requests and the requests that other nodes forward to it. It is safe for concurrent use.
type Proxy struct {
	cfg     Config
	log     *slog.Logger
	metrics *Metrics
	peers   *peers
	routes  *routes
	buffers *buffers

	rates       *rates
	encoders    *encoders      // nil if compression is disabled
	cached      *responseCache // nil if caching is disabled
	connLimiter *conn.Limiter
	refused     *conn.Refusals
	listeners   []listener
	h3          *h3        // nil = no HTTP/3
	altSvc      string     // Alt-Svc value that advertises HTTP/3, if enabled
	certs       *certs     // nil = no HTTPS
	access      *accessLog // nil if access logging is disabled

	sniRouter *sniRouter      // nil = no HTTPS
	passed    *passedListener // connections that other gateways passed on; nil = no HTTPS
	life      context.Context // canceled when Run returns, which closes passthrough connections
	end       context.CancelFunc

	front    drainGate // client requests
	hops     drainGate // requests from peers
	passing  drainGate // outgoing passthrough connections
	fetches  drainGate // cache fills
	tunnels  tunnels
	draining atomic.Bool
}

// listener pairs a socket with its HTTP server.
type listener struct {
	net.Listener
	server *http.Server
	tls    bool
}

// New opens the listeners and returns a Proxy. The listeners are not served until Run is called, but ServeHTTP and the
// hop handler work immediately. The caller must call either Run or Close.
func New(cfg Config) (*Proxy, error) {
	if err := cfg.applyDefaults(); err != nil {
		return nil, err
	}
	p := &Proxy{cfg: cfg, log: cfg.Logger, metrics: cfg.Metrics, peers: newPeers(), routes: newRoutes(), rates: newRates(), buffers: newBuffers()}
	if !cfg.DisableCompression {
		p.encoders = newEncoders()
	}
	if cfg.CacheSize > 0 {
		p.cached = newResponseCache(cfg.CacheSize)
	}
	p.refused = conn.NewRefusals(p.log, p.metrics.refusedConns.Inc)
	p.life, p.end = context.WithCancel(context.Background())
	if cfg.HTTPS != "" || cfg.OnHTTPS != nil {
		p.certs = newCerts(&p.cfg, func(host string) bool {
			_, ok := p.terminates(p.cfg.View(), host)
			return ok
		})
	}
	p.connLimiter = conn.NewLimiter(conn.Openable(cfg.MaxConns), cfg.MaxConnsPerIP)
	if cfg.AccessLog != nil {
		p.access = newAccessLog(cfg.AccessLog, p.metrics.droppedLines.Inc)
	}
	if cfg.OnHTTP3 != nil {
		p.h3 = newH3(p, cfg.OnHTTP3)
		if _, port, err := net.SplitHostPort(cfg.OnHTTP3.LocalAddr().String()); err == nil {
			p.altSvc = fmt.Sprintf(`h3=":%s"; ma=%d`, port, int(altSvcAge.Seconds()))
		}
	}
	for _, l := range []struct {
		addr string
		on   net.Listener
		tls  bool
	}{{cfg.HTTPS, cfg.OnHTTPS, true}, {cfg.HTTP, cfg.OnHTTP, false}} {
		on := l.on
		if on == nil && l.addr != "" {
			var err error
			if on, err = net.Listen("tcp", l.addr); err != nil {
				p.closeListeners()
				return nil, fmt.Errorf("listen on %s: %w", l.addr, err)
			}
		}
		if on != nil {
			on = &conn.Listener{Listener: on, Limiter: p.connLimiter, Refused: p.refused, Measure: cfg.Measured, Proxies: cfg.ProxyProtocol, Life: p.life}
			if l.tls {
				p.sniRouter, p.passed = newSNIRouter(on, p), newPassedListener(on.Addr())
				on = p.sniRouter
			}
			p.listeners = append(p.listeners, listener{on, p.newServer(l.tls), l.tls})
		}
	}
	return p, nil
}

// Addrs returns the listener addresses. An address is nil if that listener is disabled.
func (p *Proxy) Addrs() (https, http net.Addr) {
	for _, l := range p.listeners {
		if l.tls {
			https = l.Addr()
		} else {
			http = l.Addr()
		}
	}
	return https, http
}

// Close closes the listeners of a Proxy that is not run.
func (p *Proxy) Close() error {
	p.closeListeners()
	return nil
}

func (p *Proxy) closeListeners() {
	for _, l := range p.listeners {
		_ = l.Close() // may already be closed
	}
	if p.cfg.OnHTTP3 != nil {
		_ = p.cfg.OnHTTP3.Close()
	}
}

// handlerExitTimeout is how long Run waits at shutdown for canceled handlers to return.
const handlerExitTimeout = 5 * time.Second

// Run serves the listeners until ctx is canceled, then aborts any requests in progress. Call Drain first for a graceful
// shutdown. Run may be called only once. It returns an error if a listener fails or a handler does not exit.
func (p *Proxy) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, failed := errgroup.WithContext(ctx)
	if p.certs != nil {
		p.certs.start(ctx)
		group.Go(func() error { return p.certs.deleteExpired(failed) })
		group.Go(func() error { return p.certs.enforceResidency(failed) })
	}
	defer context.AfterFunc(ctx, p.end)()
	for _, l := range p.listeners {
		l.server.BaseContext = func(net.Listener) context.Context { return ctx }
		group.Go(func() error { return p.listen(l) })
		if l.tls {
			group.Go(func() error { return p.listen(listener{p.passed, l.server, true}) })
		}
	}
	if p.access != nil {
		writing, written := context.WithCancel(context.Background())
		var last sync.WaitGroup
		last.Go(func() { _ = p.access.run(writing) })
		defer func() { written(); last.Wait() }() // flush the log after the last request
	}
	if p.h3 != nil {
		group.Go(func() error { return p.h3.run(failed) })
	}
	group.Go(func() error {
		<-failed.Done()
		for _, l := range p.listeners {
			_ = l.server.Close() // Serve reports the same errors
		}
		for _, l := range p.listeners {
			_ = l.Close() // may already be closed
		}
		return nil
	})
	err := group.Wait()
	cancel()
	if p.sniRouter != nil {
		p.end()
		p.sniRouter.wg.Wait()
	}
	if p.certs != nil {
		p.certs.stop()
	}
	return errors.Join(err, p.awaitHandlers())
}

// pause sleeps for d or until ctx is canceled.
func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

func (p *Proxy) awaitHandlers() error {
	ctx, cancel := context.WithTimeoutCause(context.Background(), handlerExitTimeout, errors.New("requests did not end after they were canceled"))
	defer cancel()
	p.front.close()
	p.hops.close()
	p.fetches.close()
	return errors.Join(p.front.wait(ctx), p.hops.wait(ctx), p.fetches.wait(ctx))
}

// Drain shuts down gracefully. It rejects new hops, closes the listeners, asks clients to disconnect and waits for
// requests in progress. A successor process that shares the sockets keeps serving them. Drain returns an error if ctx
// is canceled before all requests finish. Run continues until its own context is canceled.
func (p *Proxy) Drain(ctx context.Context) error {
	p.draining.Store(true)
	p.tunnels.goAway()
	p.hops.close()
	var group errgroup.Group
	if p.h3 != nil {
		group.Go(func() error { return p.h3.drain(ctx) })
	}
	for _, l := range p.listeners {
		if l.tls {
			p.sniRouter.stopAccepting()
			continue
		}
		_ = l.Close() // may already be closed
	}
	// Shutdown closes idle HTTP/1 connections, which races with clients sending their next request. Wait so that active
	// clients first get a response with "Connection: close".
	if !p.connLimiter.Empty() {
		pause(ctx, drainLinger)
	}
	for _, l := range p.listeners {
		group.Go(func() error {
			if err := l.server.Shutdown(ctx); !errors.Is(err, net.ErrClosed) { // the listener was closed above
				return err
			}
			return nil
		})
	}
	err := group.Wait()
	p.front.close() // not earlier, because a closing connection may deliver one last request
	p.passing.close()
	if err == nil {
		err = errors.Join(p.front.wait(ctx), p.hops.wait(ctx), p.passing.wait(ctx))
	}
	if err != nil {
		return fmt.Errorf("drain: %w", err)
	}
	return nil
}
