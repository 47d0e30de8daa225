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
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/internal/sys/ratelimit"
)

// Proxy serves a node's client requests and the requests that other nodes forward to it. It is safe for concurrent use.
type Proxy struct {
	cfg                Config
	log                *slog.Logger
	metrics            *Metrics
	peers              *peerStatsTable
	functionRouting    *routingTable
	buffers            *bufferPool
	flowWindowMemory   *flow.Budget
	replayBufferMemory *flow.Budget

	rateLimiter   *ratelimit.Limiter
	guesses       *guessLimiter
	encoders      *encoderPool   // nil if compression is disabled
	responseCache *responseCache // nil if caching is disabled
	connLimiter   *conn.Limiter
	rejectionLog  *conn.Refusals
	listeners     []listener
	h3            *http3Server // nil = no HTTP/3
	altSvc        string       // Alt-Svc value that advertises HTTP/3, if enabled
	certs         *certManager // nil = no HTTPS
	accessLog     *accessLog   // nil if access logging is disabled

	sniRouter           *sniRouter           // nil = no HTTPS
	passthroughListener *passthroughListener // TLS passthrough connections from other gateways; nil = no HTTPS
	lifetimeCtx         context.Context      // canceled when Run returns, which closes passthrough connections
	cancelLifetime      context.CancelFunc

	drainBegan, drainTimedOut context.Context // canceled by Drain
	beginDrain, timeOutDrain  context.CancelFunc

	clientRequestGate drainGate // tracks client requests in progress
	peerRequestGate   drainGate // tracks requests that other nodes forwarded here
	passthroughGate   drainGate // tracks TLS connections that this node passes through to other gateways
	cacheFillGate     drainGate // tracks requests that the cache sends to functions
	tunnels           tunnelRegistry
	primaries         primaryWatches
	outageWaits       atomic.Int64 // requests that began to wait for an unreachable node within maxOutageWait
	draining          atomic.Bool
	lacksHTTP2Limits  atomic.Bool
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

	p := &Proxy{
		cfg:             cfg,
		log:             cfg.Logger,
		metrics:         cfg.Metrics,
		peers:           newPeerStatsTable(),
		functionRouting: newRoutingTable(),
		rateLimiter:     ratelimit.New(),
		guesses:         newGuessLimiter(),
		buffers:         newBufferPool(),
	}
	countEjected := func() int { return len(p.Ejected()) }
	p.metrics.countEjected.Store(&countEjected)

	p.flowWindowMemory = flow.NewBudget(uploadWindowBudget)
	p.replayBufferMemory = flow.NewBudget(earlyUploadBudget)
	if !cfg.DisableCompression {
		p.encoders = newEncoderPool()
	}
	if cfg.CacheSize > 0 {
		p.responseCache = newResponseCache(cfg.CacheSize)
	}

	p.rejectionLog = conn.NewRefusals(p.log, p.metrics.refusedConns.Inc)
	p.lifetimeCtx, p.cancelLifetime = context.WithCancel(context.Background())
	p.drainBegan, p.beginDrain = context.WithCancel(context.Background())
	p.drainTimedOut, p.timeOutDrain = context.WithCancel(context.Background())
	if cfg.OnHTTPS != nil {
		p.certs = newCertManager(&p.cfg, func(host string) bool {
			_, ok := p.mayTerminateTLS(p.cfg.View(), host)
			return ok
		})
	}

	// Openable lowers the limit to fit the process's limit on open files.
	p.connLimiter = conn.NewLimiter(conn.Openable(cfg.MaxConns), cfg.MaxConnsPerIP)
	p.connLimiter.Proxies = cfg.Trusted // they carry many clients, so the limit per address does not apply
	if cfg.AccessLog != nil {
		p.accessLog = newAccessLog(cfg.AccessLog, p.metrics.droppedLogLines.Inc)
	}

	if cfg.OnHTTP3 != nil {
		p.h3 = newHTTP3Server(p, cfg.OnHTTP3)
		if _, port, err := net.SplitHostPort(cfg.OnHTTP3.LocalAddr().String()); err == nil {
			p.altSvc = fmt.Sprintf(`h3=":%s"; ma=%d`, port, int(altSvcMaxAge.Seconds()))
		}
	}
	if cfg.OnHTTPS != nil {
		p.addListener(cfg.OnHTTPS, true)
	}
	if cfg.OnHTTP != nil {
		p.addListener(cfg.OnHTTP, false)
	}
	return p, nil
}

// addListener prepares a server for l.
func (p *Proxy) addListener(l net.Listener, withTLS bool) {
	l = &conn.Listener{
		Listener: l,
		Limiter:  p.connLimiter,
		Refused:  p.rejectionLog,
		Measure:  p.cfg.Measured,
		Proxies:  p.cfg.ProxyProtocol,
		Life:     p.lifetimeCtx,
	}
	if withTLS {
		p.sniRouter, p.passthroughListener = newSNIRouter(l, p), newPassthroughListener(l.Addr())
		l = p.sniRouter
	}
	p.listeners = append(p.listeners, listener{l, p.newServer(withTLS), withTLS})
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

// Close closes the listeners. Call it only if Run will not be called.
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

		group.Go(func() error { return p.certs.deleteExcludedKeysLoop(failed) })
	}

	group.Go(func() error { return p.forgetExcludedRoutesLoop(failed) })

	defer context.AfterFunc(ctx, p.cancelLifetime)()
	for _, l := range p.listeners {
		l.server.BaseContext = func(net.Listener) context.Context { return ctx }
		group.Go(func() error { return p.serveListener(l) })
		if l.tls {
			// Connections that other gateways pass through skip SNI routing, so that they are never passed on again.
			group.Go(func() error { return p.serveListener(listener{p.passthroughListener, l.server, true}) })
		}
	}

	if p.accessLog != nil {
		logCtx, stopLog := context.WithCancel(context.Background())
		var logWriter sync.WaitGroup
		logWriter.Go(func() { _ = p.accessLog.run(logCtx) })
		defer func() { stopLog(); logWriter.Wait() }() // flush the log after the last request
	}

	if p.h3 != nil {
		group.Go(func() error { return p.h3.run(failed) })
	}

	// An http.Server stops only when it is closed. Close all of them once ctx is canceled or any goroutine has failed.
	group.Go(func() error {
		<-failed.Done()
		for _, l := range p.listeners {
			_ = l.server.Close() // Serve reports the same errors
		}

		// A server closes only the listeners that it has begun to serve.
		for _, l := range p.listeners {
			_ = l.Close() // may already be closed
		}
		return nil
	})

	err := group.Wait()
	cancel()
	if p.sniRouter != nil {
		p.cancelLifetime() // ends the passthrough connections
		p.sniRouter.wg.Wait()
	}
	if p.certs != nil {
		p.certs.stop()
	}
	return errors.Join(err, p.waitForHandlers())
}

func (p *Proxy) waitForHandlers() error {
	ctx, cancel := context.WithTimeoutCause(context.Background(), handlerExitTimeout, errors.New("shutdown timed out: request handlers did not return after being canceled"))
	defer cancel()
	p.clientRequestGate.close()
	p.peerRequestGate.close()
	p.cacheFillGate.close()
	return errors.Join(p.clientRequestGate.wait(ctx), p.peerRequestGate.wait(ctx), p.cacheFillGate.wait(ctx))
}

// Drain shuts down gracefully. It rejects new hops, closes the listeners, asks clients to disconnect and waits for
// requests in progress. A successor process that shares the sockets keeps serving them. Drain returns an error if ctx
// is canceled before all requests finish. Run continues until its own context is canceled.
func (p *Proxy) Drain(ctx context.Context) error {
	p.draining.Store(true)
	p.beginDrain()
	p.tunnels.closeAllGracefully()
	p.peerRequestGate.close()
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
		backoff.Sleep(ctx, drainGracePeriod)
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
	p.clientRequestGate.close() // not earlier, because a closing connection may deliver one last request
	p.passthroughGate.close()
	if err == nil {
		err = errors.Join(p.clientRequestGate.wait(ctx), p.peerRequestGate.wait(ctx), p.passthroughGate.wait(ctx))
	}
	if err != nil {
		p.timeOutDrain()
		return fmt.Errorf("drain: %w", err)
	}
	return nil
}

// RefusedConnections returns when the gateway last refused a client's connection because of Config.MaxConns or the limit on
// open files, and because of Config.MaxConnsPerIP. A zero time means never.
func (p *Proxy) RefusedConnections() (full, crowded time.Time) { return p.rejectionLog.Last() }
