package ingress

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// Every node is a gateway by default. Without a name server, the cluster does not know which ones get visitors, and which
// are behind a firewall on purpose. A prober then appends its evidence for the former to a failure.
const (
	WorkedBefore = " (it worked before)"
	NamedByDNS   = " (DNS names it)"
)

// AssignedTargets returns the targets that this node must probe. A node probes itself only if no other node can.
func AssignedTargets(v *perigee.View) (out []Target) {
	all := targets(v)
	if len(all) == 0 {
		return nil
	}

	ring := checkerRing(v)
	positions := map[perigee.NodeID]int{}
	for i, n := range ring {
		positions[n.ID] = i
	}

	self := v.Observed.Self
	for _, t := range all {
		probers := checkersOf(ring, positions[t.Node.ID], t.Addrs[0])
		if slices.Contains(probers, self) || (len(probers) == 0 && t.Node.ID == self) {
			out = append(out, t)
		}
	}
	return out
}

// Failure is a target that fails for most of the nodes that probe it.
type Failure struct {
	Target
	Reports []string // such as "fra-1: timeout"
	// Doubtful is set if visitors may succeed anyway: a proxy may refuse the probe, and a router may not pass on
	// connections from its own network.
	Doubtful bool
	// MaybeUnused is set if nothing shows that visitors are sent to the address.
	MaybeUnused bool
}

// Failures returns the failing targets, ordered by node. Each node's HTTPS precedes its other web services, and its DNS
// over UDP precedes that over TCP.
func Failures(v *perigee.View) (out []Failure) {
	probers := map[string][]*perigee.Peer{}
	for _, p := range v.Observed.ByID() {
		if p.Routable() && !v.Desired.Revoked[p.ID] {
			for key := range p.Probes {
				probers[key] = append(probers[key], p)
			}
		}
	}

	hasNameServer := HasNameServer(v)
	for _, t := range targets(v) {
		f, key := Failure{Target: t}, t.Key()
		failsFromAfar := false
		for _, p := range probers[key] {
			if failure := p.Probes[key]; failure != "" {
				f.Reports = append(f.Reports, string(p.ID)+": "+failure)
				failsFromAfar = failsFromAfar || p.Region != t.Node.Region
			}
		}
		failsForMajority := 2*len(f.Reports) > len(probers[key])
		if !failsForMajority {
			continue
		}

		isDeclared := hasNameServer || len(t.Node.Public) > 0
		f.MaybeUnused = !isDeclared && !f.hasEvidence(WorkedBefore) && !f.hasEvidence(NamedByDNS)
		mayBeHidden := t.Node.Gateway.Proxied || !IsPublic(t.Addrs[0].Addr())
		if f.MaybeUnused && mayBeHidden {
			continue
		}

		mayLackHairpinning := t.Node.Gateway.Translated && !failsFromAfar && !f.hasEvidence(WorkedBefore)
		// Resolvers may use a public address that the cluster does not know.
		privateNameServer := t.Service.IsDNS() && !IsPublic(t.Addrs[0].Addr())
		behindProxy := t.Node.Gateway.Proxied && !t.Service.IsDNS()
		f.Doubtful = mayLackHairpinning || privateNameServer || behindProxy
		out = append(out, f)
	}
	return out
}

func (f Failure) hasEvidence(evidence string) bool {
	return slices.ContainsFunc(f.Reports, func(report string) bool { return strings.HasSuffix(report, evidence) })
}
