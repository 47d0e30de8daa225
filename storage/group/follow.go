package group

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// The primary follows its traffic. It counts the calls that it serves, and asks placement.ChoosePrimary for a better node.
// The move itself takes the same steps as Service.Move.

const (
	// An automatic move is canceled after moveTimeout, plus the time for the copy at slowestCopyRate.
	moveTimeout     = 2 * time.Minute
	slowestCopyRate = 256 << 10 // bytes per second
	moveRetryDelay  = 5 * time.Minute
)

// ChosenByEarlierRelease is Replication.Chooser if it is unknown who chose the primary, which therefore stays.
const ChosenByEarlierRelease = "unknown"

// trafficMeter is what a primary knows about one function's traffic.
type trafficMeter struct {
	mu        sync.Mutex // guards the fields below
	traffic   placement.StateTraffic
	decidedAt time.Time
	advice    string // see Replication.Advice
}

// parseOperation reverses formatOperation. It returns nil for invalid text.
func parseOperation(text string) *placement.StateOperation {
	trip, region, ok := strings.Cut(text, ";")
	if !ok || (region != "" && perigee.CheckLabel(region) != nil) {
		return nil
	}
	return &placement.StateOperation{Region: perigee.Region(region), Trip: trip == "true"}
}

// count records a call that this node has served as the primary.
func (s *Service) count(c *Call) {
	if c.operation == nil || c.Cell != 0 {
		return
	}
	m, op := s.meterOf(c.Function), *c.operation
	op.Write, op.Proved, op.MayVote = !c.ReadOnly || c.willCommit, !c.confirmation.Proved, c.offer.MayVote
	op.Proved, op.MayLease = op.Proved || c.offer.Follows, c.offer.MayLease
	m.mu.Lock()
	defer m.mu.Unlock()
	m.traffic.Add(time.Now(), op)
}

func (s *Service) meterOf(function string) *trafficMeter {
	entry, ok := s.meters.Load(function)
	if !ok {
		entry, _ = s.meters.LoadOrStore(function, &trafficMeter{})
	}
	return entry.(*trafficMeter)
}

// followTraffic starts a decision for each function that is due. It does not wake a group unless the primary moves.
func (s *Service) followTraffic(v *perigee.View, now time.Time) {
	s.countSocketTraffic(now)
	for key, entry := range s.meters.Range {
		function, m := key.(string), entry.(*trafficMeter)
		m.mu.Lock()
		due := now.Sub(m.decidedAt) >= placement.StateTrafficSlot
		obsolete := due && m.traffic.IsObsolete(now)
		if due {
			m.decidedAt = now
		}
		m.mu.Unlock()
		if !due {
			continue
		}
		g := s.ReplicaOf(v, function)
		if obsolete || g == nil || !g.Reads() {
			s.meters.Delete(function)
			continue
		}
		s.jobs.start("follow traffic", function, func(ctx context.Context) {
			if err := s.reconsiderPrimary(ctx, function, m); err != nil && ctx.Err() == nil {
				s.log.Warn("cannot move the primary towards its traffic; retrying later", "function", function, "err", err)
				m.mu.Lock()
				defer m.mu.Unlock()
				m.decidedAt = time.Now().Add(moveRetryDelay)
			}
		})
	}
}

// reconsiderPrimary moves the primary if that is better and allowed, and returns when the move has ended.
func (s *Service) reconsiderPrimary(ctx context.Context, function string, m *trafficMeter) error {
	v, now := s.cfg.View(), time.Now()
	m.mu.Lock()
	traffic := m.traffic.Clone() // calls must not wait for the decision
	m.mu.Unlock()

	g, err := s.leadingReplica(function)
	leadsWithTraffic := err == nil && traffic.IsRecent(now)
	if !leadsWithTraffic || s.shuttingDown.Load() {
		m.advise("")
		return nil
	}

	status := g.Status()
	in := s.primaryInput(v, function, status, now)
	in.Traffic = traffic
	if in.Bytes, err = sizeOf(g); err != nil {
		return err
	}
	move, ok := placement.ChoosePrimary(in)
	m.advise(move.Reason)

	healthy := status.Settled && status.Fault == nil && !slices.ContainsFunc(status.Members, func(m replica.Member) bool { return !m.Current })
	if !ok || !healthy || status.Settings.Chooser != store.ChosenAutomatically {
		return nil
	}
	if _, region, ok := anchorOf(v, Main(function), status.Settings); ok && region != s.cfg.Self.Region && s.returning.includes(v, region) {
		return nil // the traffic of that region still counts for the gateways that have stood in
	}

	s.log.Info("moving the primary towards its traffic", "function", function, "peer", move.To, "reason", move.Reason)
	ctx, cancel := context.WithTimeout(ctx, moveTimeout+time.Duration(in.Bytes/slowestCopyRate)*time.Second)
	defer cancel()
	return s.moveAsPrimary(ctx, Main(function), choice{
		Node:    move.To,
		Chooser: store.ChosenAutomatically,
		Yields:  true,
		Moved:   store.Move{To: string(move.To), At: now.UnixMilli(), Series: move.Series, Reason: move.Reason},
	})
}

func (m *trafficMeter) advise(advice string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advice = advice
}

func (s *Service) adviceFor(function string) string {
	entry, ok := s.meters.Load(function)
	if !ok {
		return ""
	}
	m := entry.(*trafficMeter)
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.advice
}

// primaryInput describes the choices of a leader: one available node in each region that the hard rules allow.
func (s *Service) primaryInput(v *perigee.View, function string, status replica.Status, now time.Time) placement.PrimaryInput {
	in := placement.PrimaryInput{
		Now:      now,
		Regions:  v.Desired.Regions,
		Current:  placement.PrimaryNode{ID: s.cfg.Self.ID, Region: s.cfg.Self.Region},
		LastMove: time.UnixMilli(status.Settings.Moved.At),
		Series:   status.Settings.Moved.Series,
		Sockets:  s.sockets.count(function),
	}

	planner := memberPlanner{
		view:             v,
		key:              Main(function),
		self:             s.cfg.Self,
		status:           status,
		disks:            s.disksOf(status),
		withoutRoom:      s.nodesWithoutRoom(Main(function), status),
		now:              now,
		asyncReplication: s.replicatesAsync(v, Main(function), status),
	}
	nodes := slices.DeleteFunc(planner.candidates(&replica.Target{}), func(c replicaCandidate) bool {
		lastResort := c.avoided || c.clockDiffers || planner.disks[c.ID].Unreliable
		return !c.canLead || c.unreachableOrDiskFull || lastResort
	})

	// Each region's best node sorts first, and CompactFunc keeps only that one.
	slices.SortFunc(nodes, func(a, b replicaCandidate) int {
		return cmp.Or(cmp.Compare(a.Region, b.Region), compareBool(!a.isMember, !b.isMember), planner.compareDistance(s.cfg.Self, a, b))
	})
	for _, c := range slices.CompactFunc(nodes, func(a, b replicaCandidate) bool { return a.Region == b.Region }) {
		in.Candidates = append(in.Candidates, placement.PrimaryNode{ID: c.ID, Region: c.Region})
	}
	in.Layout = planner.layoutAround
	return in
}

// layoutAround describes the members that the group would have with another preferred primary.
func (p memberPlanner) layoutAround(primary placement.PrimaryNode) (layout placement.PrimaryLayout) {
	p.status.Settings.Primary = string(primary.ID)
	target := p.targetMembership()
	for _, id := range slices.Concat(target.Voters, target.Learners) {
		if p.status.Member(id) == nil {
			layout.NewCopies++
		}
		if peer := p.view.Observed.Nodes[id]; peer != nil && id != primary.ID && target.WaitForLearner {
			rtt := estimateRTT(p.view, primary.Region, peer.Region)
			layout.WriteRTT = min(cmp.Or(layout.WriteRTT, rtt), rtt)
		}
	}
	if len(target.Voters) > 1 {
		layout.ReadRTT = layout.WriteRTT
	}
	others := slices.DeleteFunc(slices.Clone(target.Voters), func(id perigee.NodeID) bool { return id == primary.ID })
	for i, id := range others {
		if peer := p.view.Observed.Nodes[id]; peer != nil && len(others) <= len(layout.Voters) {
			layout.Voters[i] = peer.Region
		}
	}
	return layout
}

// QuorumPeer returns the replica that a function's primary most likely waits for, or "".
func (s *Service) QuorumPeer(function string) (nearest perigee.NodeID) {
	v := s.cfg.View()
	h, g := LatestPrimary(v, function), s.ReplicaOf(v, function)
	if h == nil {
		return ""
	}
	primary := v.Observed.Nodes[s.primaryOf(v, Main(function))]
	if g == nil || primary == nil {
		return h.Standby
	}

	var shortest time.Duration
	for _, m := range g.Status().Members {
		p := v.Observed.Nodes[m.Node]
		isLiveFollower := p != nil && p != primary && p.State == perigee.NodeAlive
		if m.Voter && isLiveFollower {
			if rtt := estimateRTT(v, primary.Region, p.Region); nearest == "" || rtt < shortest {
				nearest, shortest = m.Node, rtt
			}
		}
	}
	return cmp.Or(nearest, h.Standby)
}

// Automate lets the primary of a function's state follow its traffic, and that of a further cell return to its anchor. It
// works on any node.
func (s *Service) Automate(ctx context.Context, key Key) error {
	return s.prefer(ctx, key, choice{Node: s.CellPrimary(key), Chooser: store.ChosenAutomatically})
}

// reportMove tells Config.Moved about the automatic move that has made this node the primary. The new primary does that,
// because the old one may be gone by then.
func (s *Service) reportMove(function string, status replica.Status) {
	if move := status.Settings.Moved; s.cfg.Moved != nil && move.To == string(s.cfg.Self.ID) {
		if reported, _ := s.reportedMoves.Swap(function, move.At); reported != move.At {
			s.cfg.Moved(function, time.UnixMilli(move.At).UTC(), move.Reason)
		}
	}
}
