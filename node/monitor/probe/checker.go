package probe

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/placement/ingress"
)

const (
	checkInterval  = 3 * time.Second // also the timeout of a check
	checksToChange = 2               // consecutive results that change a verdict, so that one lost packet does not

	// checkServerName belongs to no function, so a gateway rejects the handshake without using a certificate.
	checkServerName = "gateway-check.invalid"
)

// Checker checks this node's share of the gateways' public addresses while the cluster has a name server.
type Checker struct {
	View    func() *perigee.View
	Publish func(checks map[string]string)                    // sets perigee.Row.Checks
	Probe   func(ctx context.Context, a netip.AddrPort) error // normally the function Handshake

	verdicts map[netip.AddrPort]*verdict
}

// verdict is one checker's opinion of an address.
type verdict struct {
	known    bool
	failure  string // "" = the address works
	contrary int    // consecutive results that contradict the verdict
}

// Run checks the addresses until ctx is canceled.
func (c *Checker) Run(ctx context.Context) error {
	backoff.Every(ctx, checkInterval, c.checkAll)
	return nil
}

func (c *Checker) checkAll(ctx context.Context) {
	v := c.View()
	limited, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	verdicts := map[netip.AddrPort]*verdict{}
	var wg sync.WaitGroup
	for _, addr := range ingress.AssignedAddrs(v, v.Observed.Self) {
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
	var wrong wrongResponse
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

// Handshake returns nil if a TLS server responds at the address. Connecting is not enough, because the kernel or a load
// balancer accepts connections for a process that does not serve them.
func Handshake(ctx context.Context, a netip.AddrPort) error {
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
