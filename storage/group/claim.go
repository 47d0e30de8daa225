package group

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/replica"
)

// Primary returns the primary of a function's state according to the cluster's records. The error says why that node cannot
// serve it. The Primary is nil if the function has no state.
func (key Key) Primary(v *perigee.View) (*perigee.Primary, error) {
	if !key.isReady(v) {
		return nil, fmt.Errorf("%s has no cell %d: `perigee objects cells %[1]s` lists its cells", key.Function, key.Cell)
	}
	claims := key.claims(v)
	if len(claims) == 0 && key.AwaitsRestore(v) {
		return nil, fmt.Errorf("the state of %s has not been restored from a backup yet: `perigee status` shows the next step", key)
	}
	if len(claims) == 0 && key.IsGone(v) {
		return nil, fmt.Errorf("the state of %s was deleted after the function was removed: it starts empty once a new deploy has finished", key)
	}
	if len(claims) == 0 {
		return nil, fmt.Errorf("the state of %s has no primary node yet: it gets one when its first deploy finishes, so this is harmless in the test request of that deploy", key)
	}
	h := claims[0]
	if primaryAndStandbyRemoved(v, h) {
		return h, fmt.Errorf("the state of %s was on %s, which was removed from the cluster, and there is no standby: promote a remaining replica if `perigee state ls %[1]s` lists one, load a backup with `perigee restore --resume SOURCE`, or start empty with `perigee state reset %[1]s`", key, h.Node)
	}
	if v.Desired.Revoked[h.Node] {
		return h, fmt.Errorf("the state of %s was on %s, which was removed from the cluster: if no other node takes over, fail over to the standby with `perigee state promote %s`", key, h.Node, key)
	}
	if rule, ok := mayStoreOn(v, key, h.Node); !ok {
		return h, fmt.Errorf("the state of %s is on %s, which its placement no longer allows (%s): it will move as soon as an allowed node is up", key, h.Node, rule)
	}
	return h, nil
}

// Allows returns an error if a function's values may not pass through a node. The rules of a removed function are no
// longer known, so only its primary and its standby are allowed.
func (key Key) Allows(v *perigee.View, node perigee.NodeClaims) error {
	alternative := "an allowed node"
	h := key.LatestPrimary(v)
	if h != nil {
		alternative = string(h.Node)
	}
	if rule, ok := key.MayHandle(v, node); !ok {
		return Errorf(http.StatusForbidden, "%s may not handle the state of %s (%s): send the request through %s", node.ID, key, rule, alternative)
	}

	// The function was removed, or this node has not received its deploy yet.
	rulesUnknown := h != nil && v.Desired.Functions[key.Function] == nil
	if rulesUnknown && node.ID != h.Node && node.ID != h.Standby {
		return Errorf(http.StatusMisdirectedRequest, "there is no function %s: to reach its remaining state, send the request through %s", key, alternative)
	}
	return nil
}

// LatestPrimary returns the Primary record with the highest number, or nil if the function has no state.
func (key Key) LatestPrimary(v *perigee.View) *perigee.Primary {
	if claims := key.claims(v); len(claims) > 0 {
		return claims[0]
	}
	return nil
}

// MayStore reports whether a function's hard placement rules and the cell's jurisdiction allow the group on a node, and if
// not, which rule forbids it.
func (key Key) MayStore(v *perigee.View, node perigee.NodeClaims) (rule string, ok bool) {
	if fn := v.Desired.Functions[key.Function]; fn != nil && fn.Live.Manifest.RunsAtPrimary() && key.jurisdictionRule(v, node) == "" { // any member may become the primary, which serves all clients
		return placement.AllowedForAllCallers(fn.Policy(), node, v.Desired.Regions)
	}
	return key.rulesAllow(v, node)
}

// MayHandle is like MayStore, for a node that only uses the state. A node that serves some of the callers may do that, and
// so may one that is finishing its requests.
func (key Key) MayHandle(v *perigee.View, node perigee.NodeClaims) (rule string, ok bool) {
	if rule, ok = key.rulesAllow(v, node); !ok && key.isFinishing(v, node) {
		return "", true
	}
	return rule, ok
}

func (key Key) rulesAllow(v *perigee.View, node perigee.NodeClaims) (rule string, ok bool) {
	if rule := key.jurisdictionRule(v, node); rule != "" {
		return rule, false
	}
	fn := v.Desired.Functions[key.Function]
	if fn == nil {
		return "", true // the state of a removed function stays where it is
	}
	return placement.Allowed(fn.Policy(), node, v.Desired.Regions)
}

// mayStoreOn is like mayKeep, but takes a node ID. A node that is missing from the View is allowed, because no rule
// can be evaluated for it.
func mayStoreOn(v *perigee.View, key Key, id perigee.NodeID) (rule string, ok bool) {
	if p := v.Observed.Nodes[id]; p != nil {
		return key.mayKeep(v, p.NodeClaims)
	}
	return "", true
}

// The highest Primary.Number wins. A primary composes it of three parts:
//
//	generation (20 bits)  rises when a conversion, promotion or restore creates a new group
//	random     (20 bits)  separates groups that were founded on both sides of a network partition; see outweighs
//	term       (24 bits)  the Raft term; see leadershipTerm
//
// The first two are the ID of the Raft group. Releases before 0.3 counted from 1, so their generation is 0.
const (
	raftTermBits      = 24
	groupIDRandomBits = 20
)

// GenerationLimit is the first generation that does not fit into a Primary number.
const GenerationLimit = 1 << (64 - groupIDRandomBits - raftTermBits)

func newGroupID(generation uint64) uint64 {
	return generation<<groupIDRandomBits | rand.Uint64N(1<<groupIDRandomBits)
}

// maxClaimTerm is the highest term that a number represents. A sole voter skips many terms at each start, so a group can
// pass it after a few hundred restarts. The numbers above it count the announcements instead.
const maxClaimTerm = 1 << (raftTermBits - 1)

// claimNumber returns the number with which the leader of a term announces itself. latest may be nil.
func claimNumber(latest *perigee.Primary, group, term uint64) uint64 {
	number := group<<raftTermBits | min(term, maxClaimTerm)
	if term >= maxClaimTerm && latest != nil && IDOf(latest) == group {
		return max(number, numberAfter(latest))
	}
	return number
}

// numberAfter returns the next number within the group of h.
func numberAfter(h *perigee.Primary) uint64 { return min(h.Number+1, (IDOf(h)+1)<<raftTermBits-1) }

// IDOf returns the ID of the Raft group that a Primary record names.
func IDOf(h *perigee.Primary) uint64 { return h.Number >> raftTermBits }

// GenerationOf returns the generation in the ID of a Raft group.
func GenerationOf(id uint64) uint64 { return id >> groupIDRandomBits }

// IsLegacyPrimary reports whether a Primary record was written by a release that stored state in embedded NATS.
func IsLegacyPrimary(h *perigee.Primary) bool { return IDOf(h)>>groupIDRandomBits == 0 }

// NextGeneration returns a Raft group generation higher than that of h, which may be nil. The result also exceeds the
// version numbers in ETags that an earlier release issued.
func NextGeneration(h *perigee.Primary) uint64 {
	switch {
	case h == nil:
		return 1
	case IsLegacyPrimary(h):
		return h.Number + 1
	}
	return IDOf(h)>>groupIDRandomBits + 1
}

// isSuperseded reports whether a newer Raft group has replaced that of a replica.
func (s *Service) isSuperseded(v *perigee.View, key Key, status replica.Status) bool {
	h := key.LatestPrimary(v)
	if key.Cell != 0 {
		return key.isFenced(v, status.Group) || (h != nil && IDOf(h) > status.Group)
	}

	switch {
	case status.Group <= lastDeletedGroup(v, key.Function):
		return true
	case h == nil || IDOf(h) <= status.Group:
		return false
	}

	rivalIsAlone := h.Standby == ""
	return !rivalIsAlone || !outweighs(status, IDOf(h), s.cfg.Self.ID)
}

// AwaitsRestore reports whether a function has had state, but no node is its primary. A deploy chooses the primary
// before it records the revision, so this only happens in a cluster that was restored from a backup.
func AwaitsRestore(v *perigee.View, function string) bool {
	fn := v.Desired.Functions[function]
	if fn == nil || len(v.Desired.Primaries[function]) > 0 || lastDeletedGroup(v, function) != 0 { // a restore keeps no markers
		return false
	}

	keeps := func(r *perigee.Revision) bool { return r.Manifest.KeepsState() }
	return keeps(fn.Live) || slices.ContainsFunc(fn.Kept, keeps)
}

// Lost reports whether both the primary and the standby of a function's state were removed from the cluster.
func (key Key) Lost(v *perigee.View) bool {
	h := key.LatestPrimary(v)
	return h != nil && primaryAndStandbyRemoved(v, h)
}

func primaryAndStandbyRemoved(v *perigee.View, h *perigee.Primary) bool {
	return v.Desired.Revoked[h.Node] && (h.Standby == "" || v.Desired.Revoked[h.Standby])
}
