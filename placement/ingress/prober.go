package ingress

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	probeInterval = 10 * time.Second // also the timeout of a probe
	lookupTimeout = 3 * time.Second

	// Without a name server, a working target is probed only once in this many rounds. The handshakes of every round would
	// double the traffic of an idle cluster.
	roundsPerQuietProbe = 8
)

// Every node is a gateway by default. Without a name server, the cluster does not know which ones get visitors, and which
// are behind a firewall on purpose. A prober then appends its evidence for the former to a failure.
const (
	workedBefore = " (it worked before)"
	namedByDNS   = " (DNS names it)"
)

// Prober uses this node's share of the name servers and gateways as a visitor would. It demands more than the Checker,
// and can therefore be wrong in more setups, so its results are only reported.
type Prober struct {
	View    func() *perigee.View
	Publish func(probes map[string]string) // sets perigee.Row.Probes
	// Probe asks the service at an address for a zone or a host.
	Probe func(ctx context.Context, s Service, addr netip.AddrPort, name string) error
	// Resolve looks a host up in the public DNS.
	Resolve func(ctx context.Context, host string) []netip.Addr

	round    int
	verdicts map[string]*verdict // by Target.key
	worked   map[string]bool     // by Target.key; outlasts a node's reboot, after which its firewall may be closed
}

// WrongResponse is the error of a probe that got a response, but not the expected one. Its text is gossiped, so it must
// be short and must not vary from one attempt to the next.
type WrongResponse string

func (w WrongResponse) Error() string { return string(w) }

// Run probes the targets until ctx is canceled.
func (p *Prober) Run(ctx context.Context) error { return repeat(ctx, probeInterval, p.probeAll) }

func (p *Prober) probeAll(ctx context.Context) {
	v := p.View()
	limited, cancel := context.WithTimeout(ctx, probeInterval)
	defer cancel()

	p.round++
	skipsWorking := p.round%roundsPerQuietProbe != 0 && !HasNameServer(v)

	verdicts := map[string]*verdict{}
	var probed []Target
	var wg sync.WaitGroup
	for _, t := range assignedTargets(v) {
		name := t.name(v)
		if name == "" || verdicts[t.key()] != nil {
			continue
		}
		d := cmp.Or(p.verdicts[t.key()], &verdict{})
		verdicts[t.key()] = d
		probed = append(probed, t)
		if works := *d == (verdict{known: true}); !works || !skipsWorking {
			wg.Go(func() { d.record(p.probeAny(limited, t, name)) })
		}
	}
	wg.Wait()
	if ctx.Err() != nil {
		return
	}

	p.verdicts = verdicts
	p.Publish(p.results(ctx, v, probed))
}

// results returns the known verdicts on the targets, by key.
func (p *Prober) results(ctx context.Context, v *perigee.View, probed []Target) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	if p.worked == nil {
		p.worked = map[string]bool{}
	}

	results := map[string]string{}
	for _, t := range probed {
		key, addr := t.key(), t.Addrs[0].Addr()
		d := p.verdicts[key]
		if !d.known {
			continue
		}

		results[key] = d.failure
		switch {
		case d.failure == "":
			p.worked[key] = true
		case HasNameServer(v):
		case p.worked[key]:
			results[key] += workedBefore
		case t.Service == HTTPS && IsPublic(addr) && slices.Contains(p.Resolve(ctx, t.name(v)), addr):
			results[key] += namedByDNS
		}
	}
	return results
}

// probeAny returns nil if any address of a target works, and otherwise the error of the first.
func (p *Prober) probeAny(ctx context.Context, t Target, name string) error {
	errs := make([]error, len(t.Addrs))
	var wg sync.WaitGroup
	for i, addr := range t.Addrs {
		wg.Go(func() { errs[i] = p.Probe(ctx, t.Service, addr, name) })
	}
	wg.Wait()

	if slices.Contains(errs, nil) {
		return nil
	}
	return errs[0]
}

// assignedTargets returns the targets that this node must probe. A node probes itself only if no other node can.
func assignedTargets(v *perigee.View) (out []Target) {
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
		f, key := Failure{Target: t}, t.key()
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
		f.MaybeUnused = !isDeclared && !f.hasEvidence(workedBefore) && !f.hasEvidence(namedByDNS)
		mayBeHidden := t.Node.Gateway.Proxied || !IsPublic(t.Addrs[0].Addr())
		if f.MaybeUnused && mayBeHidden {
			continue
		}

		mayLackHairpinning := t.Node.Gateway.Translated && !failsFromAfar && !f.hasEvidence(workedBefore)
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
