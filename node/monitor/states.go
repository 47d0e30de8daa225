package monitor

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
)

// suspectTimeout replaces peercall.AskTime for a node that has missed its heartbeats, so that commands stay fast after a crash.
const suspectTimeout = time.Second

// States collects the nodes' reports about their storage replicas.
type States struct {
	Self        perigee.NodeID
	Gossip      *gossip.Gossip
	Control     func(perigee.NodeID) http.RoundTripper
	LocalReport func(function string) group.Report
}

// localSurvey returns a survey with only this node's report.
func (st *States) localSurvey(v *perigee.View, function string) *diagnosis.StateSurvey {
	return &diagnosis.StateSurvey{
		View:    v,
		Reports: map[perigee.NodeID]group.Report{st.Self: st.LocalReport(function)},
		Silent:  map[perigee.NodeID]bool{},
	}
}

// Survey asks every running node about a function's state, or about all state if function is "".
func (st *States) Survey(ctx context.Context, function string) *diagnosis.StateSurvey {
	s := st.localSurvey(st.Gossip.View(), function)
	if len(s.View.Desired.Primaries)+len(s.View.Desired.DeletedGroups) == 0 { // set-aside copies outlast a deleted group
		return s
	}
	var mu sync.Mutex // guards s
	// AskAll fails only for an unknown node name, and none is given.
	_ = peercall.AskAll(ctx, st.Gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		if p.ID == st.Self {
			return nil
		}
		ctx, cancel := LimitIfSuspect(ctx, p)
		defer cancel()
		report, err := st.Report(ctx, p.ID, function)
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			s.Reports[p.ID] = report
		}
		return err
	}, func(p *perigee.Peer, _ error) {
		mu.Lock()
		defer mu.Unlock()
		s.Silent[p.ID] = p.ID != st.Self
	})
	st.recheckRivals(ctx, s, function)
	return s
}

// Report asks one node.
func (st *States) Report(ctx context.Context, id perigee.NodeID, function string) (report group.Report, err error) {
	if id == st.Self {
		return st.LocalReport(function), nil
	}
	b, err := peercall.Fetch(ctx, st.Control(id), "/state/report?function="+url.QueryEscape(function))
	if err != nil {
		return report, err
	}
	return report, json.Unmarshal(b, &report)
}

// recheckRivals asks rival primaries again, because their first reports may be from before and after a handover.
func (st *States) recheckRivals(ctx context.Context, s *diagnosis.StateSurvey, function string) {
	ctx, cancel := context.WithTimeout(ctx, peercall.AskTime)
	defer cancel()
	asked := map[perigee.NodeID]bool{}
	for _, key := range s.Groups(function) {
		for _, id := range s.RivalPrimaries(key.String()) {
			asked[id] = true
		}
	}
	for id := range asked {
		if report, err := st.Report(ctx, id, function); err == nil {
			s.Reports[id] = report
		}
	}
}

// LimitIfSuspect shortens the wait for a node that has missed its heartbeats.
func LimitIfSuspect(ctx context.Context, p *perigee.Peer) (context.Context, context.CancelFunc) {
	if p.State == perigee.NodeSuspect {
		return context.WithTimeout(ctx, suspectTimeout)
	}
	return ctx, func() {}
}
