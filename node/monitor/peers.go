package monitor

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/peercall"
)

// peerProblems asks the other running nodes for the problems that only they can see.
func (mon *Monitor) peerProblems(ctx context.Context) []admin.Problem {
	var mu sync.Mutex // guards byNode
	byNode := map[perigee.NodeID][]admin.Problem{}
	members := slices.DeleteFunc(slices.Clone(mon.Gossip.Members()), func(m gossip.Member) bool {
		return m.ID == mon.self().ID || peercall.Askable(m.Peer) != nil || !feature.Supports(m.Peer, feature.Base)
	})
	// AskAll fails only if there are no members to ask.
	_ = peercall.AskAll(ctx, members, "", func(ctx context.Context, p *perigee.Peer) error {
		ctx, cancel := context.WithTimeout(ctx, peerProblemsTimeout)
		defer cancel()
		ctx, cancel = LimitIfSuspect(ctx, p)
		defer cancel()
		b, err := peercall.Fetch(ctx, mon.Control(p.ID), "/problems")
		if err != nil {
			return err
		}
		var problems []admin.Problem
		if err := json.Unmarshal(b, &problems); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		byNode[p.ID] = problems
		return nil
	}, func(p *perigee.Peer, _ error) {
		if !diagnosis.IsNodeUp(mon.Gossip.View(), p.ID) {
			return // it was declared dead in the meantime
		}
		mu.Lock()
		defer mu.Unlock()
		byNode[p.ID] = []admin.Problem{diagnosis.Unresponsive(p, mon.self().ID)}
	})
	var out []admin.Problem
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		out = append(out, byNode[id]...)
	}
	return out
}

// ServeProblems handles GET /problems from another node.
func (mon *Monitor) ServeProblems(w http.ResponseWriter, r *http.Request) {
	asker, _ := peercall.PeerOf(r) // only members reach this handler
	peercall.WriteJSON(w, http.StatusOK, diagnosis.ForNode(mon.Gossip.View(), mon.localProblems(), asker))
}

func (mon *Monitor) localProblems() []admin.Problem {
	s := mon.snapshot()
	s.Local = mon.Local(s.View, s.Now)
	return s.LocalProblems()
}
