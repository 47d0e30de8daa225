package gossip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/perigee-edge/perigee"
)

const leaveTime = 2 * time.Second

// Run joins the cluster and keeps this node synchronized until ctx is done. It returns nil after all its goroutines
// have exited. It may be called only once.
func (g *Gossip) Run(ctx context.Context) error {
	if !g.running.CompareAndSwap(false, true) {
		return errors.New("run gossip: Run was already called")
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	t := newTransport(ctx, g.conf.Mesh, g.conf.Advertise, g.logger)
	d := &memberDelegate{
		self: g.self,
		peer: func(id perigee.NodeID) (*perigee.Peer, bool) {
			v := g.View()
			return v.Observed.Nodes[id], v.Desired.Revoked[id]
		},
		count: func() int { return len(g.members.alive()) }, logger: g.logger,
	}
	list, err := memberlist.Create(memberConfig(g.self, g.conf.GossipKey, t, &g.members, d, g.logger))
	if err != nil {
		return errors.Join(fmt.Errorf("run gossip: start membership: %w", err), t.Shutdown())
	}
	g.setList(list)
	spawn := func(f func(context.Context)) { wg.Go(func() { f(ctx) }) }
	for _, loop := range []func(context.Context){
		g.observeLoop, g.statusLoop, g.tickLoop, g.peersLoop, func(ctx context.Context) { g.joinLoop(ctx, list) },
	} {
		spawn(loop)
	}
	g.setSpawner(spawn)
	g.step(Start{})
	<-ctx.Done()
	g.setSpawner(nil)
	g.step(Stop{})
	g.disk.shutdown()
	g.setList(nil)
	if err := list.Shutdown(); err != nil {
		return fmt.Errorf("run gossip: stop membership: %w", err)
	}
	return nil
}

func (g *Gossip) setList(list *memberlist.Memberlist) {
	g.listMu.Lock()
	defer g.listMu.Unlock()
	g.list = list
}

// Leave announces that this node is leaving, so that peers stop sending to it immediately. It waits up to two seconds
// for acknowledgments. Run continues until its context is done.
func (g *Gossip) Leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTime)
	defer cancel()
	g.own.leave()
	now := time.Now()
	raw, row, reach, err := g.own.sign(now)
	if err != nil {
		return fmt.Errorf("leave: %w", err)
	}
	g.wakeObserver()
	left := make(chan error, 1)
	go func() { left <- g.leaveList(ctx) }()
	_, _ = stepAndWait(ctx, g, g.results, func(number uint64) Event {
		return Own{Number: number, Row: ownRowState(raw, row, g.conf.Identity, now), Reach: reach}
	})
	return <-left
}

func (g *Gossip) leaveList(ctx context.Context) error {
	g.listMu.Lock()
	defer g.listMu.Unlock()
	if g.list == nil {
		return nil
	}
	deadline, _ := ctx.Deadline()
	if err := g.list.Leave(max(time.Until(deadline), time.Millisecond)); err != nil {
		return fmt.Errorf("leave: %w", err)
	}
	return nil
}

// callablePeers returns the live peers followed by the suspects, each sorted by name. If there are none, it returns the
// last known addresses.
func (g *Gossip) callablePeers(nodes map[perigee.NodeID]*perigee.Peer) []Peer {
	var alive, suspect []Peer
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		p := Peer{ID: id, Region: nodes[id].Region}
		switch {
		case id == g.self:
		case nodes[id].State == perigee.NodeAlive:
			alive = append(alive, p)
		case nodes[id].State == perigee.NodeSuspect:
			p.Suspect = true
			suspect = append(suspect, p)
		}
	}
	members := g.members.alive()
	for _, id := range slices.Sorted(maps.Keys(members)) {
		if nodes[id] == nil && id != g.self {
			suspect = append(suspect, Peer{ID: id, Addr: members[id], Suspect: true})
		}
	}
	peers := append(alive, suspect...)
	if len(peers) == 0 {
		for _, addr := range g.lostAddrs() {
			peers = append(peers, Peer{Addr: addr, Suspect: true})
		}
	}
	return peers
}

// newRand returns a random number generator for use by one goroutine.
func newRand() *rand.Rand { return rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())) }

// wait sleeps for d or until ctx is done.
func wait(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
