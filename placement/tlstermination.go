package placement

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// Terminates reports whether a node may terminate TLS for a host, which gives it the private key and the plaintext. The
// residency of every function on that host must allow the node; otherwise rule is the excluding rule. A wildcard host
// covers all direct subdomains. A host without functions excludes no node.
func Terminates(d *perigee.Desired, host string, n perigee.NodeClaims) (rule string, ok bool) {
	if strings.HasPrefix(host, "*.") {
		for _, fn := range d.FunctionsAt(host) {
			if rule, ok := WithinResidency(fn.Policy().Residency, n, d.Regions); !ok {
				return rule, false
			}
		}
		return "", true
	}
	for fn := range d.At(host) {
		if rule, ok := WithinResidency(fn.Policy().Residency, n, d.Regions); !ok {
			return rule, false
		}
	}
	return "", true
}

// Terminators returns the other routable gateways that may terminate TLS for a host, nearest to from first. rtt returns
// the measured round-trip time to a node, if there is one.
func Terminators(v *perigee.View, from perigee.NodeClaims, host string, rtt func(perigee.NodeID) (time.Duration, bool)) []perigee.NodeID {
	type gateway struct {
		id  perigee.NodeID
		rtt time.Duration
	}
	var list []gateway
	level := feature.NeededAt(v.Desired, host)
	for id, p := range v.Observed.Nodes {
		isOtherGateway := id != from.ID && p.HTTPS != ""
		if !isOtherGateway || !p.Routable() || v.Desired.Revoked[id] {
			continue
		}
		if _, ok := Terminates(v.Desired, host, p.NodeClaims); !ok {
			continue
		}

		rtt, measured := rtt(id)
		if !measured {
			rtt = estimateRTT(v.Desired.Regions, from.Region, p.Region)
		}
		if feature.IsBelow(p, level) { // it comes last, because it refuses some of the host's requests
			rtt = math.MaxInt64
		}
		list = append(list, gateway{id, rtt})
	}

	slices.SortFunc(list, func(a, b gateway) int { return cmp.Or(cmp.Compare(a.rtt, b.rtt), cmp.Compare(a.id, b.id)) })
	ids := make([]perigee.NodeID, len(list))
	for i, g := range list {
		ids[i] = g.id
	}
	return ids
}
