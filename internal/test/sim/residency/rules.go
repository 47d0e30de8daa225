package residency

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// This file evaluates the rules independently, so that it does not share bugs with package placement. It
// supports only the selectors that World uses: regions, built-in groups, nodes and labels.

// allowed reports whether a node may run a function, and store its bundle and secrets.
func (w *World) allowed(p *perigee.Policy, n perigee.NodeClaims) bool {
	return w.matchesAnyPlace(p.Residency, n) && w.matchesAnyPlace(p.Pin, n) && (len(p.Forbid) == 0 || !w.matchesAnyPlace(p.Forbid, n))
}

// matchesAnyPlace reports whether a node matches one of the places. An empty list matches every node.
func (w *World) matchesAnyPlace(places []string, n perigee.NodeClaims) bool {
	for _, s := range places {
		kind, rest, _ := strings.Cut(s, ":")
		switch kind {
		case "node":
			if rest == string(n.ID) {
				return true
			}
		case "label":
			if key, value, _ := strings.Cut(rest, "="); n.Labels[key] == value {
				return true
			}
		default:
			info, _ := w.regions.Lookup(n.Region)
			if s == string(n.Region) || slices.Contains(info.Groups, s) {
				return true
			}
		}
	}
	return len(places) == 0
}

// satisfiesResidency reports whether a node satisfies the residency rules of all functions that serve a host.
func (w *World) satisfiesResidency(v *perigee.View, host string, n perigee.NodeClaims) bool {
	for _, fn := range v.Desired.Functions {
		if fn.Live.Manifest.Routes[0].Host == host && !w.matchesAnyPlace(fn.Policy().Residency, n) {
			return false
		}
	}
	return true
}
