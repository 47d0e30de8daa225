package monitor

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/peercall"
)

var problemsMethod = peercall.Method[peercall.None, []admin.Problem]{Route: "GET /problems", Timeout: peerProblemsTimeout, ShortForSuspects: true}

// Handle registers the routes that other nodes call.
func (mon *Monitor) Handle(mux *http.ServeMux) {
	problemsMethod.Handle(mux, mon.problemsFor)
	backupProgressMethod.Handle(mux, mon.localBackupProgress)
}

// peerProblems asks the other running nodes for the problems that only they can see.
func (mon *Monitor) peerProblems(ctx context.Context) []admin.Problem {
	byNode := map[perigee.NodeID][]admin.Problem{}
	members := slices.DeleteFunc(slices.Clone(mon.Gossip.Members()), func(m gossip.Member) bool {
		return m.ID == mon.self().ID || peercall.Askable(m.Peer) != nil || !feature.Supports(m.Peer, feature.Base)
	})
	caller := peercall.Caller{Self: mon.self(), Control: mon.Control}
	for a := range problemsMethod.CallAll(ctx, caller, members, peercall.None{}, mon.problemsFor) {
		switch {
		case a.Err == nil:
			byNode[a.From.ID] = a.Reply
		case diagnosis.IsNodeUp(mon.Gossip.View(), a.From.ID): // it may have been declared dead in the meantime
			byNode[a.From.ID] = []admin.Problem{diagnosis.Unresponsive(a.From, mon.self().ID)}
		}
	}
	var out []admin.Problem
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		out = append(out, byNode[id]...)
	}
	return out
}

// problemsFor returns this node's own problems, as far as another node may see them.
func (mon *Monitor) problemsFor(_ context.Context, from perigee.NodeClaims, _ peercall.None) ([]admin.Problem, error) {
	return diagnosis.ForNode(mon.Gossip.View(), mon.localProblems(), from), nil
}

func (mon *Monitor) localProblems() []admin.Problem {
	s := mon.snapshot()
	s.Local = mon.Local(s.View, s.Now)
	return s.LocalProblems()
}
