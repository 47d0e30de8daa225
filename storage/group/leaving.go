package group

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// A node that a new hard rule excludes gets no new requests or replicas. For up to perigee.RuleChangeGrace, its running
// requests may use the state, and its replica stays a working member until the allowed nodes have taken over. After that,
// writes wait for the removal of the replica.

// mayKeep is like MayStore, for a replica that a node has already. There is no grace if the state has nowhere to go.
func (key Key) mayKeep(v *perigee.View, node perigee.NodeClaims) (rule string, ok bool) {
	if rule, ok = key.MayStore(v, node); !ok && key.wasAllowed(v, node) && len(availableNodes(v, key)) > 0 {
		return "", true
	}
	return rule, ok
}

// isFinishing reports whether an excluded node may still use the state. It gives up that right by dropping the code.
func (key Key) isFinishing(v *perigee.View, node perigee.NodeClaims) bool {
	if !key.wasAllowed(v, node) {
		return false
	}
	if h := key.LatestPrimary(v); h != nil && h.Node == node.ID {
		return true
	}
	fn, p := v.Desired.Functions[key.Function], v.Observed.Nodes[node.ID]
	return fn != nil && p != nil && slices.ContainsFunc(fn.History, func(id perigee.RevisionID) bool { return p.Revisions[id] > perigee.Absent })
}

func (key Key) wasAllowed(v *perigee.View, node perigee.NodeClaims) bool {
	return placement.RecentlyAllowed(v, key.Function, node, time.Now()) && key.jurisdictionRule(v, node) == ""
}

// HasExcludedReplica reports whether this node has a replica of a function's groups that the hard rules exclude.
func (s *Service) HasExcludedReplica(v *perigee.View, function string) bool {
	excluded := func(key Key) bool {
		_, allowed := key.MayStore(v, s.cfg.Self)
		return !allowed && (s.EnsureOpen(key) != nil || s.CellReplica(v, key) != nil)
	}
	return excluded(Main(function)) || slices.ContainsFunc(registryOf(v, function).All(), func(c perigee.Cell) bool { return excluded(Key{function, c.Number}) })
}
