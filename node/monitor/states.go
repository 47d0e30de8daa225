package monitor

import (
	"context"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
)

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
	others := slices.DeleteFunc(slices.Clone(st.Gossip.Members()), func(m gossip.Member) bool { return m.ID == st.Self })
	for a := range stateReportMethod.CallAll(ctx, st.caller(), others, function, st.localReport) {
		if a.Err != nil {
			s.Silent[a.From.ID] = true
		} else {
			s.Reports[a.From.ID] = a.Reply
		}
	}
	st.recheckRivals(ctx, s, function)
	return s
}

// stateReportMethod describes a node's part in a function's state. Package group serves it.
var stateReportMethod = peercall.Method[string, group.Report]{Route: "GET /state/report", Param: "function", ShortForSuspects: true}

// Report asks one node.
func (st *States) Report(ctx context.Context, id perigee.NodeID, function string) (group.Report, error) {
	return stateReportMethod.Call(ctx, st.caller(), id, function, st.localReport)
}

func (st *States) localReport(_ context.Context, _ perigee.NodeClaims, function string) (group.Report, error) {
	return st.LocalReport(function), nil
}

func (st *States) caller() peercall.Caller {
	return peercall.Caller{Self: perigee.NodeClaims{ID: st.Self}, Control: st.Control}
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
