package traffic

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/node/peercall"
)

// symptomReport is a node's response to GET /symptoms. The maps are keyed by function.
type symptomReport struct {
	Symptoms map[string]uint64        `json:"symptoms"` // requests that had a symptom
	Routes   map[string][]RouteCounts `json:"routes"`   // only for the functions that were asked for
	Uncaught map[string]Uncaught      `json:"uncaught,omitempty"`
}

// countRouteLocked adds a request to the table of routes. No visitor waits for a trigger, so only its exception counts.
func (r *Recorder) countRouteLocked(s *request) {
	if s.Trigger != "" {
		r.countTriggerLocked(s)
	}
	if s.Function == "" || s.Trigger != "" {
		return
	}

	counted := FinishedRequest{
		Function:    s.Function,
		Method:      s.Method,
		Path:        s.Path,
		Outcome:     s.Outcome,
		Status:      s.Status,
		FromGateway: s.Failure != nil,
		Client:      s.Client,
		Ended:       finishTime(s),
		Wait:        s.Wait,
		Duration:    s.Duration,
		Untimed:     s.ColdStart || s.CacheHit,
		TimedOut:    s.Failure != nil && s.Failure.Cause == string(edgeproxy.FaultDeadline),
	}
	if s.Within != "" { // any node may ask for the routes
		counted.Path = ""
	}
	if s.Status == http.StatusSwitchingProtocols {
		counted.Ended = time.Now() // the duration covers only the handshake

		// Many WebSockets end without a closing handshake, so only a crash counts.
		if s.Failure == nil || !s.Failure.Exception {
			counted.Outcome = reqctx.Served
		}
	}
	r.routes.Add(&counted)
}

// countTriggerLocked counts the exception of a consumer. One failed run of a schedule is a problem of its own.
func (r *Recorder) countTriggerLocked(s *request) {
	if s.Failure == nil || !s.Failure.Exception || s.Trigger == perigee.TriggerCron {
		return
	}
	text := "Uncaught (in a " + s.Trigger + " trigger): " + strings.TrimPrefix(s.Failure.Message, "Uncaught exception: ")
	r.uncaught.Add(Line{Time: finishTime(s), Function: s.Function, Text: text, Within: s.Within, Retried: true})
}

// ObserveErrorLine looks for uncaught exceptions in a guest's standard error.
func (r *Recorder) ObserveErrorLine(l Line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.uncaught.Read(l)
}

func (r *Recorder) pruneRoutes() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.uncaught.Counts(time.Now()) // forgets the old ones
	r.routes.Prune(time.Now())
}

// askForSymptoms passes each member's report to add, one at a time. It leaves out the nodes that do not respond,
// which the status reports anyway.
func (s *Service) askForSymptoms(ctx context.Context, members []gossip.Member, query url.Values, timeout time.Duration, add func(*symptomReport)) (responded []gossip.Member) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for a := range symptomsMethod.CallAll(ctx, s.caller(), members, query, s.serveNodeSymptoms) {
		if a.Err == nil && a.Reply != nil {
			add(a.Reply)
			responded = append(responded, gossip.Member{Peer: a.From})
		}
	}
	return responded
}

var symptomsMethod = peercall.Method[url.Values, *symptomReport]{Route: "GET /symptoms"}

func (s *Service) serveNodeSymptoms(ctx context.Context, from perigee.NodeClaims, query url.Values) (*symptomReport, error) {
	return s.localSymptoms(ctx, query, from)
}

func (s *Service) localSymptoms(ctx context.Context, query url.Values, asker perigee.NodeClaims) (*symptomReport, error) {
	visible, err := s.scope(ctx, perigee.KeyID(query.Get("key")))
	if err != nil {
		return nil, err
	}
	report := s.cfg.Recorder.symptoms(query["function"])
	maps.DeleteFunc(report.Symptoms, func(function string, _ uint64) bool { return !visible(function) })
	maps.DeleteFunc(report.Routes, func(function string, _ []RouteCounts) bool { return !visible(function) })

	residency := residencyCheck{view: s.cfg.View, nodes: []perigee.NodeClaims{s.cfg.Self, asker}}
	for function, routes := range report.Routes {
		if !residency.allows(&request{Function: function}) {
			for i := range routes {
				routes[i].Withhold()
			}
		}
	}

	maps.DeleteFunc(report.Uncaught, func(function string, _ Uncaught) bool { return !visible(function) })
	for function, u := range report.Uncaught {
		if !residency.allows(&request{Function: function}) || !manifest.MayRelay(s.cfg.View(), u.Within, asker) {
			u.Text = ""
		}
		u.Text = printable(u.Text)
		report.Uncaught[function] = u
	}
	return report, nil
}

func (r *Recorder) symptoms(withRoutes []string) *symptomReport {
	r.flush()
	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	report := &symptomReport{Symptoms: map[string]uint64{}, Routes: map[string][]RouteCounts{}}
	report.Uncaught = r.uncaught.Counts(now)
	for function := range r.routes {
		if n := r.routes.Symptoms(function, now); n > 0 {
			report.Symptoms[function] = n
		}
	}
	for _, function := range withRoutes {
		report.Routes[function] = r.routes.Counts(function, now)
	}
	return report
}
