package conn

import (
	"context"
	"net/http"
	"net/netip"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
)

// To stop rapid reset attacks, a connection is closed if its client cancels more than maxCanceledRequestBurst requests
// in a burst or maxCancelsPerSecond per second. A browser that leaves a page cancels at most 100 requests on one
// connection.
const (
	maxCanceledRequestBurst = 200
	maxCancelsPerSecond     = 20
)

// MalformedCost is the number of canceled requests that one malformed request counts as. Such requests are cheap to
// send but expensive to read.
const MalformedCost = 10

// minClientThinkTime is the minimum time that a remote client needs to send its next request after a response.
const minClientThinkTime = time.Millisecond

// Session is one connection of a client, which may carry many requests.
type Session struct {
	closeConn     func() // closes the connection immediately
	Conn          *Conn  // nil unless the connection uses TCP
	cancelLimiter *rate.Limiter
	sawRequest    atomic.Bool
	Budget        FrameBudget // limits the frames that the client may send; HTTP/2 only

	ArmedWrite     time.Time // HTTP/1: when the write deadline was last extended; owned by the current request
	lastResponseAt time.Time // HTTP/1: when the last request ended
	cachedRemote   atomic.Pointer[Remote]

	Passed bool               // another gateway tunneled the TLS connection to this node
	By     perigee.NodeClaims // the gateway that tunneled the connection, if Passed is set
}

type sessionKey struct{}

// WithSession creates a Session and adds it to the context. The end function must close the connection.
func WithSession(ctx context.Context, end func()) (context.Context, *Session) {
	s := &Session{closeConn: end, cancelLimiter: rate.NewLimiter(maxCancelsPerSecond, maxCanceledRequestBurst)}
	return context.WithValue(ctx, sessionKey{}, s), s
}

// SessionOf returns the Session of a request, or nil if there is none, as in tests. All Session methods accept a nil
// receiver.
func SessionOf(ctx context.Context) *Session {
	s, _ := ctx.Value(sessionKey{}).(*Session)
	return s
}

// Remote is a parsed client address.
type Remote struct {
	rawAddr string     // the http.Request.RemoteAddr that was parsed, if any
	IP      netip.Addr // invalid if unknown
	Text    string     // IP as a string; empty if unknown
}

// Remote returns the parsed remote address of a request. It caches the result for the connection's next request.
func (s *Session) Remote(r *http.Request) *Remote {
	if s != nil {
		if a := s.cachedRemote.Load(); a != nil && a.rawAddr == r.RemoteAddr {
			return a
		}
	}
	a := &Remote{rawAddr: r.RemoteAddr}
	if at, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		a.IP = at.Addr().Unmap().WithZone("")
		a.Text = a.IP.String()
	}
	if s != nil {
		s.cachedRemote.Store(a)
	}
	return a
}

// PassedFrom returns the gateway that tunneled the TLS connection to this node, if any.
func (s *Session) PassedFrom() (by perigee.NodeClaims, passed bool) {
	if s == nil {
		return by, false
	}
	return s.By, s.Passed
}

// First reports whether this is the connection's first request. Server-wide headers such as Alt-Svc need to be sent
// only once.
func (s *Session) First() bool {
	return s == nil || (!s.sawRequest.Load() && s.sawRequest.CompareAndSwap(false, true))
}

// GiveWay yields the CPU before an HTTP/1 request that immediately follows a response. A local client can send requests
// so quickly that the connection's goroutines never block on the network. They would then starve other connections
// until the Go scheduler preempts them after 10 ms. For HTTP/2, yielding has no benefit and costs a tenth of the
// throughput.
func (s *Session) GiveWay(r *http.Request, now time.Time) {
	if s != nil && r.ProtoMajor == 1 && now.Sub(s.lastResponseAt) < minClientThinkTime {
		runtime.Gosched()
	}
}

// Ended records the time at which a request finished.
func (s *Session) Ended(r *http.Request, now time.Time) {
	if s != nil && r.ProtoMajor == 1 {
		s.lastResponseAt = now
	}
}

// Wasted counts n canceled requests, or MalformedCost for a malformed one. It closes the connection if there are too
// many.
func (s *Session) Wasted(n int) {
	if s != nil && !s.cancelLimiter.AllowN(time.Now(), n) {
		s.closeConn()
	}
}

// Linger enables a lingering close for a client that is still uploading.
func (s *Session) Linger() {
	if s != nil && s.Conn != nil {
		s.Conn.lingerOnClose.Store(true)
	}
}

// BudgetOf returns the frame budget of an HTTP/2 request's connection, and nil for other protocols.
func (s *Session) BudgetOf(r *http.Request) *FrameBudget {
	if s == nil || r.ProtoMajor != 2 {
		return nil
	}
	return &s.Budget
}
