package probe

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement/ingress"
)

const (
	probeInterval = 10 * time.Second // also the timeout of a probe
	lookupTimeout = 3 * time.Second

	// Without a name server, a working target is probed only once in this many rounds. The handshakes of every round would
	// double the traffic of an idle cluster.
	roundsPerQuietProbe = 8
)

// Prober uses this node's share of the name servers and gateways as a visitor would. It demands more than the Checker,
// and can therefore be wrong in more setups, so its results are only reported.
type Prober struct {
	View    func() *perigee.View
	Publish func(probes map[string]string) // sets perigee.Row.Probes
	// Probe asks the service at an address for a zone or a host.
	Probe func(ctx context.Context, s ingress.Service, addr netip.AddrPort, name string) error
	// Resolve looks a host up in the public DNS.
	Resolve func(ctx context.Context, host string) []netip.Addr

	round    int
	verdicts map[string]*verdict // by Target.Key
	worked   map[string]bool     // by Target.Key; outlasts a node's reboot, after which its firewall may be closed
}

// wrongResponse is the error of a probe that got a response, but not the expected one. Its text is gossiped, so it must
// be short and must not vary from one attempt to the next.
type wrongResponse string

func (w wrongResponse) Error() string { return string(w) }

// Run probes the targets until ctx is canceled.
func (p *Prober) Run(ctx context.Context) error {
	backoff.Every(ctx, probeInterval, p.probeAll)
	return nil
}

func (p *Prober) probeAll(ctx context.Context) {
	v := p.View()
	limited, cancel := context.WithTimeout(ctx, probeInterval)
	defer cancel()

	p.round++
	skipsWorking := p.round%roundsPerQuietProbe != 0 && !ingress.HasNameServer(v)

	verdicts := map[string]*verdict{}
	var probed []ingress.Target
	var wg sync.WaitGroup
	for _, t := range ingress.AssignedTargets(v) {
		name := t.Name(v)
		if name == "" || verdicts[t.Key()] != nil {
			continue
		}
		d := cmp.Or(p.verdicts[t.Key()], &verdict{})
		verdicts[t.Key()] = d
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
func (p *Prober) results(ctx context.Context, v *perigee.View, probed []ingress.Target) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	if p.worked == nil {
		p.worked = map[string]bool{}
	}

	results := map[string]string{}
	for _, t := range probed {
		key, addr := t.Key(), t.Addrs[0].Addr()
		d := p.verdicts[key]
		if !d.known {
			continue
		}

		results[key] = d.failure
		switch {
		case d.failure == "":
			p.worked[key] = true
		case ingress.HasNameServer(v):
		case p.worked[key]:
			results[key] += ingress.WorkedBefore
		case t.Service == ingress.HTTPS && ingress.IsPublic(addr) && slices.Contains(p.Resolve(ctx, t.Name(v)), addr):
			results[key] += ingress.NamedByDNS
		}
	}
	return results
}

// probeAny returns nil if any address of a target works, and otherwise the error of the first.
func (p *Prober) probeAny(ctx context.Context, t ingress.Target, name string) error {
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
