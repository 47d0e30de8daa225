package object

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/objectdb"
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
	failureAlarm     = "alarm"
	failureLateAlarm = "late-alarm"
	failureWorkflow  = "workflow"
)

// Metrics holds a Service's Prometheus metrics, which docs/reference/metrics.md lists.
type Metrics struct {
	awake, sockets prometheus.Gauge
	events         [len(eventMethods)]prometheus.Counter
	failures       *prometheus.CounterVec
	alarmLateness  prometheus.Histogram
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
			Help: "Failures of the Durable Objects on this node. Label cause: exception (of a handler), crash, storage, overloaded, start, alarm (dropped after its last retry), late-alarm (by 10 s or more), workflow (an instance has ended with an error).",
		}, []string{"cause"}),
		alarmLateness: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "perigee_object_alarm_lateness_seconds",
			Help:    "Time from when an alarm could run on this node until its Durable Object took it.",
			Buckets: []float64{0.01, 0.1, 0.3, 1, 3, 10, 30, 100, 300},
		}),
	}
	for kind, method := range eventMethods {
		m.events[kind] = events.WithLabelValues(strings.ToLower(method))
	}
	if reg != nil {
		reg.MustRegister(m.awake, m.sockets, events, m.failures, m.alarmLateness)
	}
	return m
}

// observe records an event that has ended with a frame.
func (c *servedCall) observe(kind eventKind, started time.Time, last mailbox.Frame) {
	o, now := c.object, time.Now()
	cfg := &o.term.service.cfg
	cfg.Metrics.events[kind].Inc()
	s := o.summary(c.head.requestID, eventMethods[kind], started)
	s.Duration, s.Bytes = now.Sub(started), int64(len(last.Data))
	switch {
	case last.Kind == mailbox.FrameUpgrade:
		s.Status = http.StatusSwitchingProtocols
	case last.Kind == mailbox.FrameClose && last.Code != websocket.CloseNormal:
		s.Status, s.Bytes, s.Failure = http.StatusServiceUnavailable, 0, &edgeproxy.RequestFailure{Cause: "object", Message: string(last.Data)}
		if last.Code == websocket.CloseInternalError {
			s.Status, s.Failure.Exception = http.StatusInternalServerError, true
		} else if last.Code == websocket.CloseOverloaded {
			o.recordFailure(failureOverload, s.Failure.Message)
		}
	}
	if kind == eventCall || kind == eventFetch {
		c.recordSpan(&s)
	}
	cfg.Observe(s)
}

// observeException records the exception of a handler. The object goes on running.
func (o *object) observeException(requestID, exception string) {
	cfg := &o.term.service.cfg
	cfg.Metrics.failures.WithLabelValues(failureException).Inc()
	s := o.summary(requestID, "EXCEPTION", time.Now())
	s.Status, s.Failure = http.StatusInternalServerError, &edgeproxy.RequestFailure{
		Exception: true,
		Cause:     failureException,
		Message:   exception,
	}
	cfg.Observe(s)
}

// summary describes an event as a request for /CLASS/NAME, or for /CLASS/ID if the object has no name.
func (o *object) summary(requestID, method string, started time.Time) edgeproxy.RequestSummary {
	self := &o.term.service.cfg.Self
	s := edgeproxy.RequestSummary{
		ID:       requestID,
		Started:  started,
		Function: o.ref.Function,
		Method:   method,
		Status:   http.StatusOK,
		Region:   self.Region,
		Node:     self.ID,
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	class := o.ref.Namespace
	if o.code != nil {
		class, s.Revision = o.code.class, o.code.revision.ID
	}
	if o.path == "" {
		o.path = objectPath(class, o.name, o.ref.ID)
	}
	s.Path, s.Within = o.path, jurisdictionOf(o.ref).Group()
	return s
}

func jurisdictionOf(ref objectdb.Ref) objectid.Jurisdiction {
	return objectid.ID(ref.ID).Jurisdiction()
}

func objectPath(class, name string, id objectdb.ID) string {
	const maxNameBytes = 80
	return "/" + url.PathEscape(class) + "/" + cmp.Or(url.PathEscape(name[:min(len(name), maxNameBytes)]), hex.EncodeToString(id[:]))
}

const (
	// failureMemory is how long Failures reports a failure.
	failureMemory = 5 * time.Minute
	// droppedAlarmMemory is longer, because no caller sees that failure and the alarm does not come back.
	droppedAlarmMemory = time.Hour
)

// Failure describes why objects of a function have recently been reset, could not be called, or have lost or delayed an alarm.
type Failure struct {
	Function     string
	DroppedAlarm bool   // dropped alarms are counted separately, so that other failures do not hide them
	LateAlarm    bool   // so are late ones
	Workflow     string // the name of a Workflow whose instances are late
	Object       string // the latest, as /CLASS/NAME
	Reason       string // reason for the latest failure
	Count        int
	Last         time.Time
}

func (f Failure) expired() bool {
	if f.DroppedAlarm {
		return time.Since(f.Last) >= droppedAlarmMemory
	}
	return time.Since(f.Last) >= failureMemory
}

type failureKey struct {
	function     string
	droppedAlarm bool
	lateAlarm    bool
	workflow     string
}

type failureLog struct {
	mu     sync.Mutex // guards latest
	latest map[failureKey]Failure
}

func (o *object) recordFailure(cause, reason string) {
	o.term.service.recordFailureOf(o.ref, o.summary("", "", time.Time{}).Path, cause, reason)
}

// recordDroppedAlarm is the argument of objectdb.Service.ObserveDroppedAlarms.
func (s *Service) recordDroppedAlarm(a objectdb.Alarm, cause error) {
	reason := "the handler did not complete"
	if cause != nil {
		reason = cause.Error()
	}
	s.recordFailureOf(a.Ref, s.pathOf(a), failureAlarm, reason)
}

func (s *Service) pathOf(a objectdb.Alarm) string {
	_, class, err := s.runner.ObjectRevision(a.Function, a.Namespace)
	if err != nil {
		class = a.Namespace
	}
	return objectPath(class, a.Name, a.ID)
}

// recordFailureOf leaves out the name and the exception of an object with a jurisdiction, because any node may read Failures.
func (s *Service) recordFailureOf(ref objectdb.Ref, path, cause, reason string) {
	if j := jurisdictionOf(ref); j != objectid.Anywhere {
		path = fmt.Sprintf("an object of %s with the jurisdiction %s", ref.Namespace, j)
		if cause != failureLateAlarm {
			reason = fmt.Sprintf("%s; `perigee tail %s --status error --no-follow` has the details", cause, ref.Function)
		}
	}
	key := failureKey{function: ref.Function, droppedAlarm: cause == failureAlarm, lateAlarm: cause == failureLateAlarm}
	if workflow, ok := perigee.WorkflowOfClass(ref.Namespace); ok && key.lateAlarm {
		key.workflow = workflow
	}
	s.recordFailure(key, path, cause, reason)
}

func (s *Service) recordFailure(key failureKey, path, cause, reason string) {
	const maxReasonBytes = 300
	s.cfg.Metrics.failures.WithLabelValues(cause).Inc()
	log := &s.failures
	log.mu.Lock()
	defer log.mu.Unlock()
	if log.latest == nil {
		log.latest = map[failureKey]Failure{}
	}
	count := 1
	if f := log.latest[key]; !f.expired() {
		count += f.Count
	}
	log.latest[key] = Failure{key.function, key.droppedAlarm, key.lateAlarm, key.workflow, path, reason[:min(len(reason), maxReasonBytes)], count, time.Now()}
}

// Failures returns the recent failures on this node, ordered by function and time. It omits the exceptions of handlers.
func (s *Service) Failures() []Failure {
	log := &s.failures
	log.mu.Lock()
	defer log.mu.Unlock()
	maps.DeleteFunc(log.latest, func(_ failureKey, f Failure) bool { return f.expired() })
	return slices.SortedFunc(maps.Values(log.latest), func(a, b Failure) int {
		return cmp.Or(strings.Compare(a.Function, b.Function), a.Last.Compare(b.Last))
	})
}
