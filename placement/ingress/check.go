package ingress

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"hash/fnv"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

const (
	checkInterval      = 3 * time.Second // also the timeout of a check
	checksToChange     = 2               // consecutive results that change a verdict, so that one lost packet does not
	checkersPerAddress = 3               // a majority outvotes one checker with a broken path

	// checkServerName belongs to no function, so a gateway rejects the handshake without using a certificate.
	checkServerName = "gateway-check.invalid"
)

// Checker checks this node's share of the gateways' public addresses while the cluster has a name server.
type Checker struct {
	View    func() *perigee.View
	Publish func(checks map[string]string)                    // sets perigee.Row.Checks
	Probe   func(ctx context.Context, a netip.AddrPort) error // normally the function Probe

	verdicts map[netip.AddrPort]*verdict
}

// verdict is one checker's opinion of an address.
type verdict struct {
	known    bool
	failure  string // "" = the address works
	contrary int    // consecutive results that contradict the verdict
}

// Run checks the addresses until ctx is canceled.
func (c *Checker) Run(ctx context.Context) error { return repeat(ctx, checkInterval, c.checkAll) }

func repeat(ctx context.Context, interval time.Duration, round func(context.Context)) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			round(ctx)
		}
	}
}

func (c *Checker) checkAll(ctx context.Context) {
	v := c.View()
	limited, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	verdicts := map[netip.AddrPort]*verdict{}
	var wg sync.WaitGroup
	for _, addr := range assignedAddrs(v, v.Observed.Self) {
		d := cmp.Or(c.verdicts[addr], &verdict{})
		verdicts[addr] = d
		wg.Go(func() { d.record(c.Probe(limited, addr)) })
	}
	wg.Wait()
	if ctx.Err() != nil {
		return
	}
	c.verdicts = verdicts
	checks := map[string]string{}
	for addr, d := range verdicts {
		if d.known {
			checks[addr.String()] = d.failure
		}
	}
	c.Publish(checks)
}

func (d *verdict) record(err error) {
	for _, local := range []error{osnet.ENETUNREACH, osnet.EADDRNOTAVAIL, osnet.EAFNOSUPPORT, syscall.EMFILE} {
		if errors.Is(err, local) { // for example, this node has no IPv6, which says nothing about the gateway
			*d = verdict{}
			return
		}
	}
	if (err == nil) != (d.failure == "") {
		d.contrary++
		if d.contrary < checksToChange {
			return
		}
	}
	*d = verdict{known: true, failure: describeFailure(err)}
}

// describeFailure returns one of a few fixed texts, so that the node status does not change with every check.
func describeFailure(err error) string {
	var netErr net.Error
	var op *net.OpError
	var wrong WrongResponse
	switch {
	case err == nil:
		return ""
	case errors.Is(err, osnet.ECONNREFUSED):
		return "connection refused"
	case errors.Is(err, osnet.EHOSTUNREACH):
		return "host unreachable"
	case errors.As(err, &netErr) && netErr.Timeout():
		return "timeout"
	case errors.As(err, &op) && op.Op == "dial":
		return "cannot connect"
	case errors.As(err, &wrong):
		return string(wrong)
	}
	return "no TLS response"
}

// Probe returns nil if a TLS server responds at the address. Connecting is not enough, because the kernel or a load
// balancer accepts connections for a process that does not serve them.
func Probe(ctx context.Context, a netip.AddrPort) error {
	d := tls.Dialer{Config: &tls.Config{ServerName: checkServerName, CurvePreferences: []tls.CurveID{tls.X25519, tls.CurveP256}}}
	c, err := d.DialContext(ctx, "tcp", a.String())
	if err == nil {
		c.Close()
		return nil
	}
	var op *net.OpError
	if (errors.As(err, &op) && op.Op == "remote error") || errors.As(err, new(*tls.CertificateVerificationError)) {
		return nil // a gateway's alert, or the certificate of a load balancer that terminates TLS
	}
	return err
}

// assignedAddrs returns the addresses that a node must check. The checkers of an address follow its gateway on a hash
// ring, so each node has a few addresses whatever the cluster's size.
func assignedAddrs(v *perigee.View, self perigee.NodeID) (out []netip.AddrPort) {
	if !HasNameServer(v) {
		return nil
	}

	ring := checkerRing(v)
	for i, gateway := range ring {
		for _, addr := range GatewayAddrs(gateway.Peer) {
			if slices.Contains(checkersOf(ring, i, addr), self) && !slices.Contains(out, addr) {
				out = append(out, addr)
			}
		}
	}
	return out
}

// checkerRing returns the running nodes in the order of the hash ring.
func checkerRing(v *perigee.View) (ring []ringNode) {
	for id, p := range v.Observed.Nodes {
		if !p.Routable() || v.Desired.Revoked[id] {
			continue
		}
		h := fnv.New32a()
		h.Write([]byte(id))
		n := ringNode{Peer: p, position: h.Sum32()}
		for _, a := range append([]netip.AddrPort{p.Addr}, publicAddrs(p, p.HTTPS)...) {
			n.hasIPv6 = n.hasIPv6 || a.Addr().Unmap().Is6()
		}
		ring = append(ring, n)
	}
	slices.SortFunc(ring, func(a, b ringNode) int { return cmp.Or(cmp.Compare(a.position, b.position), cmp.Compare(a.ID, b.ID)) })
	return ring
}

type ringNode struct {
	*perigee.Peer
	position uint32
	hasIPv6  bool
}

// checkersOf chooses the checkers for an address of ring[gateway]. It prefers nodes in other regions, which pass
// through the same firewalls as clients do. Nodes that are not known to have IPv6 check an IPv6 address only if no
// other node can, so that they cannot outvote one.
func checkersOf(ring []ringNode, gateway int, addr netip.AddrPort) (ids []perigee.NodeID) {
	for _, needsIPv6 := range []bool{addr.Addr().Is6(), false} {
		for _, sameRegion := range []bool{false, true} {
			for i := 1; i < len(ring) && len(ids) < checkersPerAddress; i++ {
				n := ring[(gateway+i)%len(ring)]
				familyMatches := n.hasIPv6 || !needsIPv6
				// A loopback address means another machine to each node, unless the whole cluster runs on loopback.
				reachable := familyMatches && (!addr.Addr().IsLoopback() || n.Addr.Addr().IsLoopback())
				if reachable && (n.Region == ring[gateway].Region) == sameRegion {
					ids = append(ids, n.ID)
				}
			}
		}
		if len(ids) > 0 {
			break
		}
	}
	return ids
}

// Failing returns the addresses that fail for most of their running checkers. Each has the reports of those checkers,
// such as "fra-1: timeout".
func Failing(v *perigee.View) map[netip.AddrPort][]string {
	failures, passes := map[string][]string{}, map[string]int{}
	for id, p := range v.Observed.Nodes {
		if !p.Routable() || v.Desired.Revoked[id] {
			continue
		}
		for addr, failure := range p.Checks {
			if failure == "" {
				passes[addr]++
			} else {
				failures[addr] = append(failures[addr], string(id)+": "+failure)
			}
		}
	}
	out := map[netip.AddrPort][]string{}
	for text, reports := range failures {
		if addr, err := netip.ParseAddrPort(text); err == nil && len(reports) > passes[text] {
			slices.Sort(reports)
			out[addr] = reports
		}
	}
	return out
}
