package routeprofile

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// The calls between the nodes that measure a function.
var (
	// A report for each function, and an answer for each that the node may collect.
	exchangeMethod = peercall.Method[map[string]report, map[string]answer]{Route: "POST /routes", Timeout: peercall.AskTime}

	// The reply has the distance of each destination.
	probeMethod = peercall.Method[probeRequest, map[string]time.Duration]{
		Route:   "POST /routes/probe",
		Timeout: probeAttempts*probeTimeout + peercall.AskTime,
	}

	// The request names a function that has a new block. Callers expect an empty JSON object, so the reply is not None.
	blockMethod = peercall.Method[string, struct{}]{Route: "POST /routes/block", Timeout: peercall.AskTime}
)

// maxFunctionsPerExchange keeps requests and responses below peercall.MaxAnswer.
const maxFunctionsPerExchange = 16

// report is what a node has measured since its last one.
type report struct {
	Calls      routestats.CallLog       `json:"calls,omitempty"`
	Samples    []routestats.Sample      `json:"samples,omitempty"`
	Handshakes map[string]time.Duration `json:"handshakes,omitempty"` // the fastest with each destination
	Suspects   []string                 `json:"suspects,omitempty"`   // hosts that the node may be unable to reach
	Primary    perigee.NodeID           `json:"primary,omitempty"`    // set if PrimaryRTT is known
	PrimaryRTT time.Duration            `json:"primary_rtt,omitempty"`
	IsCallee   bool                     `json:"is_callee,omitempty"` // the profile of a calling function depends on this one

	Earlier *placement.Profile `json:"earlier,omitempty"` // from the previous collector
}

type answer struct {
	Profile   *placement.Profile `json:"profile"`
	Collector uint64             `json:"collector"`          // changes when a collector starts afresh
	Learning  bool               `json:"learning,omitempty"` // the collector is new, so an earlier profile may be better
}

// Handle registers the routes for other nodes.
func (s *Service) Handle(mux *http.ServeMux) {
	exchangeMethod.Handle(mux, s.serveExchange)
	probeMethod.Handle(mux, s.serveProbe)
	blockMethod.Handle(mux, func(_ context.Context, _ perigee.NodeClaims, function string) (struct{}, error) {
		s.Profile(function)
		return struct{}{}, nil
	})
}

func (s *Service) serveExchange(_ context.Context, from perigee.NodeClaims, reports map[string]report) (map[string]answer, error) {
	return s.answerReports(from.ID, reports), nil
}

func (s *Service) serveProbe(ctx context.Context, from perigee.NodeClaims, ask probeRequest) (map[string]time.Duration, error) {
	return s.probe(ctx, from.ID, ask), nil
}

func (s *Service) caller() peercall.Caller {
	return peercall.Caller{Self: perigee.NodeClaims{ID: s.cfg.Self}, Control: s.cfg.Control}
}

// takesPart reports whether a node is in service, and is allowed to measure a function.
func takesPart(v *perigee.View, fn *perigee.Function, n *perigee.Peer) bool {
	return n.Routable() && mayMeasure(v, fn, n.ID)
}

// participants returns the nodes that take part in measuring a function, sorted by name.
func participants(v *perigee.View, fn *perigee.Function) []*perigee.Peer {
	return slices.DeleteFunc(v.Observed.ByID(), func(n *perigee.Peer) bool { return !takesPart(v, fn, n) })
}

// collectorOf returns the node that collects a function's samples, or "" if there is none.
func collectorOf(v *perigee.View, name string) (best perigee.NodeID) {
	var highest uint64
	for id, n := range v.Observed.Nodes {
		sum := sha256.Sum256([]byte(name + " " + string(id)))
		if score := binary.BigEndian.Uint64(sum[:]); score >= highest && takesPart(v, v.Desired.Functions[name], n) {
			best, highest = id, score
		}
	}
	return best
}

func byCollector(v *perigee.View, functions []*function) map[perigee.NodeID][]*function {
	groups := map[perigee.NodeID][]*function{}
	for _, f := range functions {
		id := collectorOf(v, f.name)
		groups[id] = append(groups[id], f)
	}
	return groups
}

// Fetch asks the collectors for the current profiles of the named functions, and also uses them for routing. It omits
// the functions that are not measured or have no collector.
func (s *Service) Fetch(ctx context.Context, names ...string) (map[string]*placement.Profile, error) {
	v := s.cfg.View()
	var functions []*function
	for _, name := range names {
		if fn := v.Desired.Functions[name]; fn != nil && Measures(fn) {
			functions = append(functions, s.use(name))
		}
	}
	groups := byCollector(v, functions)
	exchange := func(ctx context.Context, id perigee.NodeID) (peercall.None, error) {
		return peercall.None{}, s.exchange(ctx, id, groups[id])
	}
	var failed error
	for a := range peercall.Gather(ctx, slices.Collect(maps.Keys(groups)), len(groups), exchange) {
		if a.Err != nil {
			failed = errors.Join(failed, fmt.Errorf("read the measured round trips from node %s: %w", a.From, a.Err))
		}
	}
	profiles := map[string]*placement.Profile{}
	for _, f := range functions {
		if p := f.current.Load().profile; p != nil {
			profiles[f.name] = p
		}
	}
	return profiles, failed
}

// exchange sends the reports of functions to their collector, and installs its answers. A report that does not arrive
// is lost, since the next one says much the same.
func (s *Service) exchange(ctx context.Context, to perigee.NodeID, all []*function) error {
	if to == "" {
		return nil
	}
	for functions := range slices.Chunk(all, maxFunctionsPerExchange) {
		v, reports := s.cfg.View(), map[string]report{}
		for _, f := range functions {
			if mayMeasure(v, v.Desired.Functions[f.name], to) { // the rules may have changed since it was chosen
				reports[f.name] = s.takeReport(v, f)
			}
		}
		answers, err := exchangeMethod.Call(ctx, s.caller(), to, reports, s.serveExchange)
		if err != nil {
			return err
		}
		for _, f := range functions {
			s.accept(f, answers[f.name], reports[f.name].Earlier != nil)
		}
	}
	return nil
}

func (s *Service) takeReport(v *perigee.View, f *function) report {
	f.mu.Lock()
	r := report{Samples: f.batch.Take(), Handshakes: f.handshakes, Suspects: f.suspects, IsCallee: f.isCallee.Load()}
	if f.handOver {
		r.Earlier = f.current.Load().profile
	}
	r.Calls, f.calls = f.calls, nil
	f.handshakes, f.suspects, f.handOver = nil, nil, false
	f.mu.Unlock()
	if primary := primaryOf(v, f.name); primary != "" {
		if rtt, ok := s.cfg.RTT(primary); ok {
			r.Primary, r.PrimaryRTT = primary, rtt
		}
	}
	return r
}

func primaryOf(v *perigee.View, function string) perigee.NodeID {
	if claims := v.Desired.Primaries[function]; len(claims) > 0 {
		return claims[0].Node
	}
	return ""
}

// accept installs an answer. That of a new collector counts only once the collector has got this node's profile.
func (s *Service) accept(f *function, a answer, handedOver bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := f.current.Load()
	switch isNew := t.collector != a.Collector; {
	case a.Profile == nil:
	case isNew && t.hasTrips && !handedOver:
		f.handOver = true
	case isNew && a.Learning && t.profile != nil && len(t.profile.Routes) > 0:
	default:
		s.install(f, a.Profile, a.Collector, s.cfg.View())
	}
}

// answerReports passes each report to the function's collector. This node collects for any function that it may measure,
// because the Views of two nodes can differ for a moment.
func (s *Service) answerReports(from perigee.NodeID, reports map[string]report) map[string]answer {
	v, now, answers := s.cfg.View(), time.Now(), map[string]answer{}
	for name, r := range reports {
		fn := v.Desired.Functions[name]
		if !mayMeasure(v, fn, s.cfg.Self) {
			continue
		}
		s.mu.Lock()
		c := s.collectors[name]
		if c == nil {
			c = newCollector(name, now)
			s.collectors[name] = c
		}
		s.mu.Unlock()
		if !mayMeasure(v, fn, from) {
			r.Samples, r.Handshakes, r.Suspects, r.Calls = nil, nil, nil, nil
		}
		if !inResidency(v, fn, from) {
			r.Earlier = nil
		}
		a := c.receive(v, fn, from, r, s.calleeProfile, now)
		a.Profile = visibleTo(v, fn, from, a.Profile)
		answers[name] = a
	}
	return answers
}

// calleeProfile is like Profile, for a function that another one calls.
func (s *Service) calleeProfile(name string) *placement.Profile {
	p := s.Profile(name)
	if p != nil {
		s.use(name).isCallee.Store(true)
	}
	return p
}
