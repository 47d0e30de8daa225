package replica

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// Every message carries the sender's position. A replica that finds it outside its own history ignores the message and
// compares the two copies in a call. Both ends then reach the same verdict, and the outdated copy is set aside.

const (
	compareTimeout  = 3 * time.Second
	compareInterval = time.Second // between comparisons that messages from one node cause
	maxHistoryBytes = 1 << 16
	concedeAttempts = 30
)

// ErrForked means that two copies have different histories, and that neither has given way.
var ErrForked = errors.New("the copies have different histories")

// history describes a replica to another one.
type history struct {
	Group   uint64   `json:"group"`
	ID      uint64   `json:"id"`
	Term    uint64   `json:"term"`
	Applied uint64   `json:"applied"`
	Members []uint64 `json:"members"`
	Leads   bool     `json:"leads,omitempty"` // it is the sole voter, or a majority has just confirmed its leadership
	Lineage lineage  `json:"lineage"`
	// GaveWay says that the replica has been set aside in favor of the receiver.
	GaveWay bool `json:"gave_way,omitempty"`
}

func (g *Group) history() *history {
	return &history{g.group, g.id, g.state.Term, g.state.Applied, g.state.Config.members(), g.state.Config.isSoleVoter(g.id), g.lineage, false}
}

func (h *history) encode() []byte {
	data, _ := json.Marshal(h) // only numbers
	return data
}

// decodeHistory returns nil unless data describes a replica of this group that has data.
func (g *Group) decodeHistory(data []byte) *history {
	h := &history{}
	if json.Unmarshal(data, h) != nil || h.Group != g.group || h.Applied == 0 {
		return nil
	}
	return h
}

func (h *history) tip() position       { return h.Lineage.at(h.Applied) }
func (h *history) has(p position) bool { return h.Lineage.has(p, h.Applied) }

// givesWayTo reports whether h is the outdated side of a fork. Terms, indexes and clocks decide nothing, because an old
// copy that ran on its own can be ahead in each of them.
func (h *history) givesWayTo(other *history) bool {
	return h.looksOlderThan(other) && !other.looksOlderThan(h)
}

func (h *history) looksOlderThan(other *history) bool {
	mine, theirs := !other.has(h.Lineage.lastChange().position), !h.has(other.Lineage.lastChange().position)
	switch {
	case mine != theirs: // only one side has changed the voters since the fork
		return theirs
	case mine: // both have, which takes a sole voter that lived twice; its present life is the one that has forgotten
		for _, c := range slices.Backward(h.Lineage.Changes) {
			if other.has(c.position) {
				return c.Sole == h.ID || (slices.Contains(h.Members, c.Sole) && !slices.Contains(other.Members, c.Sole))
			}
		}
		return false
	case h.wasRemovedBy(other) != other.wasRemovedBy(h):
		return h.wasRemovedBy(other)
	}
	return h.Leads // under the same voters, a leader lacks an applied entry only if it or its voters have forgotten it
}

func (h *history) wasRemovedBy(other *history) bool {
	return h.Lineage.Configured.Index > 0 && other.has(h.Lineage.Configured) && !slices.Contains(other.Members, h.ID)
}

// isForeign reports whether another replica's applied entry cannot be part of this replica's history. term is the other's
// present term.
func (g *Group) isForeign(p position, term uint64) bool {
	switch {
	case p.Index == 0 || g.state.Applied == 0:
		return false
	case p.Index <= g.state.Applied:
		return !g.lineage.has(p, g.state.Applied)
	case p.Term < g.state.AppliedTerm:
		return true
	case g.isLeader() && (term <= g.leaderTerm || g.soleVoter.Load()):
		// A leader has every entry that anybody has applied up to its term. Nobody gets ahead of a sole voter.
		own, err := g.raftLog.Term(p.Index)
		return err != nil || own != p.Term
	}
	return false
}

// isForkOf reports whether this replica and another one have different histories. other may be nil.
func (g *Group) isForkOf(other *history) bool {
	own := g.history()
	if other == nil || own.Applied == 0 {
		return false
	}
	if g.isForeign(other.tip(), other.Term) {
		return true
	}

	// Without a fork, one history is a prefix of the other.
	return !own.has(other.tip()) && !other.has(own.tip())
}

// resolveFork acts on a comparison of two copies. It returns ErrForked unless they agree or the other one gives way.
func (g *Group) resolveFork(own, other *history, node perigee.NodeID) error {
	switch {
	case other == nil || (!other.GaveWay && !g.isForkOf(other)):
		return nil
	case other.GaveWay || other.givesWayTo(own):
		if g.state.Config.isSoleVoter(other.ID) && !g.orphaned {
			g.orphaned = true
			g.publish()
		}
		return nil
	case own.givesWayTo(other):
		g.giveWay(other, node)
		if other.has(own.tip()) {
			g.host.spawn(func() { g.concede(*own, node) })
		}
	}
	return ErrForked
}

// concede tells a node that this replica has given way. That node cannot work it out if the old copy has added nothing to
// their common history, because the copy then looks like one that was described a moment too early.
func (g *Group) concede(own history, node perigee.NodeID) {
	own.GaveWay = true
	for range concedeAttempts {
		ctx, cancel := context.WithTimeout(g.host.ctx, compareTimeout)
		_, err := g.host.cfg.Call(ctx, node, CallCompare, g.name, bytes.NewReader(own.encode()))
		cancel()
		if err == nil {
			return
		}
		select {
		case <-time.After(compareInterval):
		case <-g.host.ctx.Done():
			return
		}
	}
}

// giveWay sets this replica aside, and tells the members that may have followed it into the fork.
func (g *Group) giveWay(winner *history, node perigee.NodeID) {
	if g.disposition != running {
		return
	}
	g.log.Error("this copy of the state is outdated; was the data directory restored?", "peer", node)
	g.winner = winner
	g.endWith(moveAside)
	g.soleVoter.Store(false)
	g.stepDown()
	for id, member := range g.state.Config.Nodes {
		if id != g.id {
			g.send(member, envelope{kind: kindOutdated, to: id, payload: winner.encode()})
		}
	}
}

// suspectFork starts a comparison with a node, unless there has just been one.
func (g *Group) suspectFork(node perigee.NodeID) {
	if time.Since(g.comparedAt[node]) < compareInterval {
		return
	}
	g.comparedAt[node] = time.Now()
	g.host.spawn(func() {
		if err := g.Compare(g.host.ctx, node); err != nil {
			g.log.Debug("cannot settle which copy is current", "peer", node, "err", err)
		}
	})
}

// Compare checks this copy against the one on another node. If their histories differ, the outdated one is set aside. It
// returns nil if the other node has no copy that competes with this one, or no longer has.
func (g *Group) Compare(ctx context.Context, node perigee.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	own, err := g.confirmedHistory(ctx)
	if err != nil {
		return err
	}
	response, err := g.host.cfg.Call(ctx, node, CallCompare, g.name, bytes.NewReader(own.encode()))
	if err != nil {
		return err
	}
	return g.call(ctx, func() error { return g.resolveFork(own, g.decodeHistory(response), node) })
}

func (h *Host) serveCompare(ctx context.Context, from perigee.NodeID, name string, body io.Reader) ([]byte, error) {
	if err := h.EnsureOpen(name); err != nil {
		return nil, err
	}

	request, err := io.ReadAll(io.LimitReader(body, maxHistoryBytes))
	g := h.Group(name)
	if err != nil || g == nil {
		return nil, err
	}
	own, err := g.confirmedHistory(ctx)
	if err != nil {
		return nil, fmt.Errorf("compare the state of %s: %w", name, err)
	}
	g.enqueue(func() { _ = g.resolveFork(own, g.decodeHistory(request), from) }) // the caller reaches the same verdict
	return own.encode(), nil
}

// confirmedHistory describes this replica. A deposed leader that has not noticed it must not pass for a leader.
func (g *Group) confirmedHistory(ctx context.Context) (own *history, err error) {
	probe, cancel := context.WithTimeout(ctx, compareTimeout/3)
	defer cancel()
	leads := g.Barrier(probe) == nil
	described := make(chan *history, 1)
	if err := g.call(ctx, func() error {
		if g.node == nil {
			return cmp.Or(g.fault, ErrClosed)
		}
		described <- g.history()
		return nil
	}); err != nil {
		return nil, err
	}
	own = <-described
	own.Leads = own.Leads || leads
	return own, nil
}

// call runs f in the group's goroutine and waits for its result.
func (g *Group) call(ctx context.Context, f func() error) error {
	answer := make(chan reply, 1)
	g.enqueue(func() { answer <- reply{err: f()} })
	_, err := g.await(ctx, answer)
	return err
}
