package object

import (
	"cmp"
	"encoding/hex"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/host/mailbox"
	"github.com/perigee-edge/perigee/internal/host/socket"
)

type eventKind int

// The first three are in the order of mailbox.FrameKind.
const (
	eventCall eventKind = iota
	eventFetch
	eventAlarm
	eventMessage
	eventClose
)

// eventMethods are shown in place of an HTTP method.
var eventMethods = [...]string{"RPC", "FETCH", "ALARM", "MESSAGE", "CLOSE"}

// The labels of perigee_object_failures_total.
const (
	failureException = "exception"
	failureCrash     = "crash"
	failureStorage   = "storage"
	failureOverload  = "overloaded"
	failureStart     = "start"
)

// Metrics holds a Service's Prometheus metrics, which docs/metrics.md lists.
type Metrics struct {
	awake, sockets prometheus.Gauge
	events         [len(eventMethods)]prometheus.Counter
	failures       *prometheus.CounterVec
}

// NewMetrics registers the metrics. If reg is nil, they are recorded but not exported.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	events := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "perigee_object_events_total", Help: "Events of the Durable Objects on this node. Label kind: rpc, fetch, alarm, message, close.",
	}, []string{"kind"})
	m := &Metrics{
		awake:   prometheus.NewGauge(prometheus.GaugeOpts{Name: "perigee_object_instances", Help: "Durable Objects that have an instance on this node."}),
		sockets: prometheus.NewGauge(prometheus.GaugeOpts{Name: "perigee_object_sockets", Help: "Open WebSockets of the Durable Objects on this node, including hibernating ones."}),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "perigee_object_failures_total",
			Help: "Failures of the Durable Objects on this node. Label cause: exception (of a handler), crash, storage, overloaded, start.",
		}, []string{"cause"}),
	}
	for kind, method := range eventMethods {
		m.events[kind] = events.WithLabelValues(strings.ToLower(method))
	}
	if reg != nil {
		reg.MustRegister(m.awake, m.sockets, events, m.failures)
	}
	return m
}

// observe records an event that has ended with a frame.
func (c *servedCall) observe(kind eventKind, started time.Time, last mailbox.Frame) {
	o, now := c.object, time.Now()
	cfg := &o.term.service.cfg
	cfg.Metrics.events[kind].Inc()
	o.lastEvent.Store(now.UnixNano())
	s := o.summary(c.head.requestID, eventMethods[kind], started)
	s.Duration, s.Bytes = now.Sub(started), int64(len(last.Data))
	switch {
	case last.Kind == mailbox.FrameUpgrade:
		s.Status = http.StatusSwitchingProtocols
	case last.Kind == mailbox.FrameClose && last.Code != socket.CloseNormal:
		s.Status, s.Bytes, s.Failure = http.StatusServiceUnavailable, 0, &edgeproxy.RequestFailure{Cause: "object", Message: string(last.Data)}
		if last.Code == socket.CloseInternalError {
			s.Status, s.Failure.Exception = http.StatusInternalServerError, true
		} else if last.Code == socket.CloseOverloaded {
			o.recordFailure(failureOverload, s.Failure.Message)
		}
	}
	cfg.Observe(s)
}

// observeException records the exception of a handler. The object goes on running.
func (o *object) observeException(requestID, exception string) {
	cfg := &o.term.service.cfg
	cfg.Metrics.failures.WithLabelValues(failureException).Inc()
	s := o.summary(requestID, "EXCEPTION", time.Now())
	s.Status, s.Failure = http.StatusInternalServerError, &edgeproxy.RequestFailure{Exception: true, Cause: failureException, Message: exception}
	cfg.Observe(s)
}

// summary describes an event as a request for /CLASS/NAME, or for /CLASS/ID if the object has no name.
func (o *object) summary(requestID, method string, started time.Time) edgeproxy.RequestSummary {
	const maxNameBytes = 80
	self := &o.term.service.cfg.Self
	s := edgeproxy.RequestSummary{ID: requestID, Started: started, Function: o.ref.Function, Method: method, Status: http.StatusOK, Region: self.Region, Node: self.ID}
	o.mu.Lock()
	defer o.mu.Unlock()
	class := o.ref.Namespace
	if o.code != nil {
		class, s.Revision = o.code.class, o.code.revision.ID
	}
	if o.path == "" {
		o.path = "/" + url.PathEscape(class) + "/" + cmp.Or(url.PathEscape(o.name[:min(len(o.name), maxNameBytes)]), hex.EncodeToString(o.ref.ID[:]))
	}
	s.Path = o.path
	return s
}

// failureMemory is how long Failures reports a failure.
const failureMemory = 5 * time.Minute

// Failure describes why objects of a function have recently been reset or could not be called.
type Failure struct {
	Function string
	Object   string // the latest, as /CLASS/NAME
	Reason   string // reason for the latest failure
	Count    int
	Last     time.Time
}

type failureLog struct {
	mu         sync.Mutex // guards byFunction
	byFunction map[string]Failure
}

func (o *object) recordFailure(cause, reason string) {
	const maxReasonBytes = 300
	s, path := o.term.service, o.summary("", "", time.Time{}).Path
	s.cfg.Metrics.failures.WithLabelValues(cause).Inc()
	log := &s.failures
	log.mu.Lock()
	defer log.mu.Unlock()
	if log.byFunction == nil {
		log.byFunction = map[string]Failure{}
	}
	count := 1
	if f := log.byFunction[o.ref.Function]; time.Since(f.Last) < failureMemory {
		count += f.Count
	}
	log.byFunction[o.ref.Function] = Failure{o.ref.Function, path, reason[:min(len(reason), maxReasonBytes)], count, time.Now()}
}

// Failures returns the recent failures on this node, ordered by function. It omits the exceptions of handlers.
func (s *Service) Failures() []Failure {
	log := &s.failures
	log.mu.Lock()
	defer log.mu.Unlock()
	maps.DeleteFunc(log.byFunction, func(_ string, f Failure) bool { return time.Since(f.Last) >= failureMemory })
	return slices.SortedFunc(maps.Values(log.byFunction), func(a, b Failure) int { return strings.Compare(a.Function, b.Function) })
}
