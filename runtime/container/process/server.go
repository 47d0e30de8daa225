package process

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

const (
	// idleConnTimeout is below the keep-alive time of common servers, of which gunicorn's 2 s is the shortest. A request
	// that crosses the server's close could not be repeated safely.
	idleConnTimeout = time.Second

	maxResponseHeaderBytes = 64 << 10

	// refusedTimeout is how long a running server may refuse connections before it is restarted.
	refusedTimeout = 5 * time.Second
	// acceptTimeout limits the wait for a server that ignores a closed connection.
	acceptTimeout = 10 * time.Second
)

// server is the HTTP server in an instance.
type server struct {
	instance  *instance
	port      int
	transport egress.Pool
	http1     egress.Pool // WebSockets use this transport, also with h2c
	direct    directClient

	watchdog     watchdog
	ignoresClose bool // the server did not react to awaitClose when it started
}

// errNotListening means that a server which was ready takes no connections any more.
var errNotListening = errors.New("the container has stopped listening on its port")

func newServer(in *instance) *server {
	s := &server{instance: in, port: in.pool.spec.Process.Port}
	s.direct.dial = s.dial
	s.http1 = s.newTransport()
	s.http1.DialContext = s.dialHTTP1
	s.transport = s.http1
	if in.pool.manifest.Container.Protocol == perigee.ProtocolH2C {
		s.transport = s.newTransport()
		s.transport.Protocols = &http.Protocols{}
		s.transport.Protocols.SetUnencryptedHTTP2(true)
	}
	return s
}

func (s *server) newTransport() egress.Pool {
	return egress.NewPool(&http.Transport{
		DialContext:            s.dial,
		DisableCompression:     true,
		IdleConnTimeout:        idleConnTimeout,
		MaxIdleConnsPerHost:    maxInFlight,
		MaxResponseHeaderBytes: maxResponseHeaderBytes,
	})
}

// dial connects to the server. It waits for one that reopens its port, as some do when they replace a worker.
func (s *server) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	for began := time.Now(); ; {
		conn, err := s.instance.box.Dial(ctx, s.port)
		if tcp, ok := conn.(*net.TCPConn); ok && s.instance.attribution != nil {
			_ = tcp.SetLinger(0) // workerd cancels a request after a reset, but not after an ordinary close
		}

		refused := errors.Is(err, syscall.ECONNREFUSED)
		switch {
		case err == nil || ctx.Err() != nil:
			return conn, err
		case !refused && !s.instance.awaitExit():
			return nil, err
		case s.instance.hasExited() || time.Since(began) > refusedTimeout:
			return nil, errNotListening
		}
		backoff.Sleep(ctx, pollInterval(began))
	}
}

func (s *server) dialHTTP1(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := s.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return newUploadConn(conn), nil
}

// pollInterval adds at most a few percent to the time that has passed.
func pollInterval(began time.Time) time.Duration {
	return min(max(time.Since(began)/32, 2*time.Millisecond), 250*time.Millisecond)
}

func (s *server) closeIdleConnections() {
	s.transport.CloseIdleConnections()
	s.http1.CloseIdleConnections()
	s.direct.closeIdleConnections()
}

// roundTrip sends a client's request.
func (s *server) roundTrip(ctx context.Context, r *http.Request, hints *earlyHints) (*http.Response, error) {
	if s.transport == s.http1 && isDirect(r) {
		return s.direct.roundTrip(ctx, r, hints.send)
	}
	return s.transport.RoundTrip(r.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got1xxResponse: hints.send})))
}

// awaitReady waits until the server accepts connections and its app responds.
func (s *server) awaitReady(ctx context.Context) error {
	began := time.Now()
	for !s.accepts(ctx) {
		if !backoff.Sleep(ctx, pollInterval(began)) {
			return s.instance.closedPortError(s.port)
		}
	}
	return s.awaitApp(ctx, began)
}

// accepts reports whether the server takes connections. An open port does not show that: gunicorn and Puma open theirs
// before they load the app, which may then fail. So the check ends a connection without a request, and waits until the
// server does the same. A reset comes from a port that was closed meanwhile, unless it happens again.
func (s *server) accepts(ctx context.Context) bool {
	for range 2 {
		conn, err := s.instance.box.Dial(ctx, s.port)
		if err != nil {
			return false
		}
		wait, cancel := context.WithTimeout(ctx, min(acceptTimeout, s.instance.pool.manifest.Container.StartupTimeout()/2))
		err = awaitClose(wait, conn)
		s.ignoresClose = wait.Err() != nil
		cancel()
		if !errors.Is(err, syscall.ECONNRESET) {
			break
		}
	}
	return ctx.Err() == nil
}

func awaitClose(ctx context.Context, conn net.Conn) error {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if tcp, ok := conn.(interface{ CloseWrite() error }); ok {
		_ = tcp.CloseWrite() // the read reports any error
	}
	_, err := conn.Read(make([]byte, 1))
	return err
}
