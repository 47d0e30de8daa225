package traffic

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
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
	r.uncaught.Add(Line{Time: finishTime(s), Function: s.Function, Text: text, Retried: true})
}

// ObserveErrorLine looks for uncaught exceptions in a guest's standard error. redact removes the secrets from their text.
func (r *Recorder) ObserveErrorLine(l Line, redact func(function, text string) string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.uncaught.Read(l, redact)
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

	var mu sync.Mutex // guards responded and the calls to add
	// AskAll fails only if there are no members to ask.
	_ = peercall.AskAll(ctx, members, "", func(ctx context.Context, p *perigee.Peer) error {
		report, err := s.symptomsOf(ctx, p.ID, query)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		add(report)
		responded = append(responded, gossip.Member{Peer: p})
		return nil
	}, func(*perigee.Peer, error) {})
	return responded
}

func (s *Service) symptomsOf(ctx context.Context, id perigee.NodeID, query url.Values) (*symptomReport, error) {
	if id == s.cfg.Self.ID {
		return s.localSymptoms(ctx, query, s.cfg.Self)
	}
	b, err := peercall.Fetch(ctx, s.cfg.Control(id), "/symptoms?"+query.Encode())
	if err != nil {
		return nil, err
	}
	report := &symptomReport{}
	return report, json.Unmarshal(b, report)
}

// serveNodeSymptoms handles GET /symptoms on the control connection.
func (s *Service) serveNodeSymptoms(w http.ResponseWriter, r *http.Request) {
	asker, _ := peercall.PeerOf(r)
	report, err := s.localSymptoms(r.Context(), r.URL.Query(), asker)
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(peercall.StallTime)) // mesh streams support deadlines
	_ = json.NewEncoder(w).Encode(report)                                                  // the peer may have disconnected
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
