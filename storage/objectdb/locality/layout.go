package locality

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// layout describes the places for the objects of one function and jurisdiction. It is immutable.
type layout struct {
	layoutKey
	view       *perigee.View
	manifest   *perigee.Manifest
	validUntil time.Time // it is used until then although the nodes' status has changed

	sites   []site
	primary perigee.Region // "" if it is unknown
	pinned  bool           // an operator has chosen the primary
	here    site           // this node's region, even if it takes no new objects
}

type layoutKey struct {
	function     string
	jurisdiction objectid.Jurisdiction
}

// site is a region with the nodes that may take objects.
type site struct {
	region  perigee.Region
	commit  time.Duration // the round trip to the nearest voter
	anchors []perigee.NodeID
	loaded  []perigee.NodeID // those of the anchors that have loaded the function
	crowded bool             // all anchors are short of memory
}

// layoutFor returns nil if the object's function is not deployed, or has no primary.
func (s *Service) layoutFor(ref objectdb.Ref) *layout {
	// A large cluster's status changes all the time. This keeps the work for one layout below 1% of a core.
	const reuseFactor = 100

	v, key, now := s.cfg.View(), layoutKey{ref.Function, objectid.ID(ref.ID).Jurisdiction()}, time.Now()
	cached, _ := s.layouts.Load(key)
	if l, ok := cached.(*layout); ok && l.isValidFor(v, now) {
		return l
	}

	l := newLayout(v, key, s.cfg.Self)
	if l != nil {
		l.validUntil = now.Add(reuseFactor * time.Since(now))
		s.layouts.Store(key, l)
	}
	return l
}

func (l *layout) isValidFor(v *perigee.View, now time.Time) bool {
	return l.view.Desired == v.Desired && (l.view.Observed == v.Observed || now.Before(l.validUntil))
}

func newLayout(v *perigee.View, key layoutKey, self perigee.NodeClaims) *layout {
	fn := v.Desired.Functions[key.function]
	if fn == nil || group.LatestPrimary(v, fn.Name) == nil {
		return nil
	}
	l := &layout{
		layoutKey: key,
		view:      v,
		manifest:  &fn.Live.Manifest,
		primary:   RegionOf(v, group.Main(fn.Name)),
		pinned:    reported(v, fn.Name)&perigee.ObjectsPinned != 0,
		here:      site{region: self.Region, commit: group.CommitLatency(v, fn.Name, self.ID, key.jurisdiction)},
	}
	for _, p := range anchorsFor(v, fn, key.jurisdiction) {
		crowded := p.Objects[fn.Name]&perigee.ObjectsCrowded != 0
		i := slices.IndexFunc(l.sites, func(s site) bool { return s.region == p.Region })
		switch {
		case i < 0:
			l.sites = append(l.sites, site{
				region:  p.Region,
				commit:  group.CommitLatency(v, fn.Name, p.ID, key.jurisdiction),
				anchors: []perigee.NodeID{p.ID},
				crowded: crowded,
			})
		case l.sites[i].crowded == crowded:
			l.sites[i].anchors = append(l.sites[i].anchors, p.ID)
		case !crowded:
			l.sites[i].anchors, l.sites[i].crowded = []perigee.NodeID{p.ID}, false
		}
	}

	for i, s := range l.sites {
		l.sites[i].loaded = slices.DeleteFunc(slices.Clone(s.anchors), func(id perigee.NodeID) bool { return !hasLoaded(v, fn.Name, id) })
	}
	return l
}

// hasLoaded reports whether a node can run a function's objects at once. During a rollout, it may run an earlier revision.
func hasLoaded(v *perigee.View, function string, node perigee.NodeID) bool {
	fn, p := v.Desired.Functions[function], v.Observed.Nodes[node]
	if fn == nil || p == nil {
		return false
	}

	isWarm := func(rev *perigee.Revision) bool { return p.Revisions[rev.ID] == perigee.Warm }
	return isWarm(fn.Live) || slices.ContainsFunc(fn.Kept, isWarm)
}

// anchorsFor returns the healthy nodes that have a cell for a jurisdiction or could get one, ordered by ID.
func anchorsFor(v *perigee.View, fn *perigee.Function, j objectid.Jurisdiction) (nodes []*perigee.Peer) {
	var ids []perigee.NodeID
	for _, p := range v.Observed.ByID() {
		healthy := p.State == perigee.NodeAlive && !p.Draining && !p.Full
		if !healthy || p.Twin != "" || v.Desired.Revoked[p.ID] {
			continue
		}
		if canHostCell(v, fn.Name, p, j) {
			nodes, ids = append(nodes, p), append(ids, p.ID)
		}
	}

	avoided := placement.AvoidedForCallees(fn, v, ids, "")
	nodes = withoutUnlessAll(nodes, func(p *perigee.Peer) bool { return avoided[p.ID] != "" })
	return withoutUnlessAll(nodes, func(p *perigee.Peer) bool { return p.Objects[fn.Name]&perigee.ObjectsOverloaded != 0 })
}

// canHostCell reports whether a node's cell for a jurisdiction is serving, or could be created.
func canHostCell(v *perigee.View, function string, p *perigee.Peer, j objectid.Jurisdiction) bool {
	if cell, exists := group.CellAt(v, function, p.ID, j); exists {
		return isServing(v, cell, p)
	}
	return group.CheckNewCell(v, function, p.ID, j) == nil
}

// isServing reports whether a cell may stay at its anchor, and has a leader in that region.
func isServing(v *perigee.View, cell group.Key, anchor *perigee.Peer) bool {
	c, _ := group.FindCell(v, cell)
	_, allowed := cell.MayStore(v, anchor.NodeClaims)
	leader := v.Observed.Nodes[c.Leader]
	ledInRegion := leader != nil && leader.Routable() && leader.Region == anchor.Region
	return allowed && ledInRegion
}

func withoutUnlessAll(nodes []*perigee.Peer, unwanted func(*perigee.Peer) bool) []*perigee.Peer {
	if rest := slices.DeleteFunc(slices.Clone(nodes), unwanted); len(rest) > 0 {
		return rest
	}
	return nodes
}

// RegionOf returns the region of a cell's leader, or "" if it is unknown.
func RegionOf(v *perigee.View, cell group.Key) perigee.Region {
	if h := cell.LatestPrimary(v); h != nil && v.Observed.Nodes[h.Node] != nil {
		return v.Observed.Nodes[h.Node].Region
	}
	return ""
}

// unknownRTT is the round trip to a region without coordinates, which is never preferred by mistake.
const unknownRTT = 300 * time.Millisecond

// rtt estimates the round trip to a region. An empty from stands for the primary's region.
func (l *layout) rtt(from, to perigee.Region) time.Duration {
	from = cmp.Or(from, l.primary)
	if from == to {
		return 0
	}
	info, known := l.view.Desired.Regions.Lookup(from)
	if !known {
		return unknownRTT
	}
	return l.rttFromPoint(info.Point, to)
}

func (l *layout) rttFromPoint(from perigee.Point, to perigee.Region) time.Duration {
	info, known := l.view.Desired.Regions.Lookup(to)
	if !known {
		return unknownRTT
	}
	return from.EstimateRTT(info.Point)
}

func (s site) anchorFor(id objectdb.ID) perigee.NodeID { return rendezvous(s.anchors, id) }

// rendezvous chooses a node by hashing. It ignores the part of the ID that depends on the directory.
func rendezvous(nodes []perigee.NodeID, id objectdb.ID) (best perigee.NodeID) {
	const randomBytes = 20
	if len(nodes) == 1 {
		return nodes[0]
	}
	var highest uint64
	var buffer [128]byte
	for _, node := range nodes {
		sum := sha256.Sum256(append(append(buffer[:0], id[:randomBytes]...), node...))
		if score := binary.BigEndian.Uint64(sum[:]); score >= highest {
			best, highest = node, score
		}
	}
	return best
}
