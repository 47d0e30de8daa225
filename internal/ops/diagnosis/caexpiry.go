package node

import (
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
)

// This file warns about the expiry of the cluster's CAs. Current nodes ignore CA expiry dates (see package identity),
// but clients and nodes of version 0.1.0 enforce them.

// caExpiryWarningPeriod is how long before a CA expires `perigee status` starts to warn.
const caExpiryWarningPeriod = 365 * 24 * time.Hour

// newCAExpiryMetrics registers the metric for the earliest CA expiry.
func newCAExpiryMetrics(reg prometheus.Registerer, end time.Time) {
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "perigee_node_ca_left_seconds",
		Help: "Time until the first of the cluster's CA certificates expires. Only clients and nodes of version 0.1.0 enforce " +
			"this date.",
	}, func() float64 { return time.Until(end).Seconds() }))
}

// caExpiryWarnings returns warnings about CA expiry dates that require action.
func (n *Node) caExpiryWarnings(v *perigee.View, now time.Time) (out []string) {
	if end := n.membership.MeshEnd(); end.Sub(now) < caExpiryWarningPeriod {
		var old []string
		for _, p := range v.Observed.ByID() {
			if p.ID != n.ID() && p.Collects == 0 { // version 0.1.0, which enforces the expiry date
				old = append(old, string(p.ID))
			}
		}
		if len(old) > 0 {
			out = append(out, fmt.Sprintf("the cluster's CA expires on %s, and nodes of version 0.1.0 will then lose "+
				"their connections: upgrade %s", end.Format(time.DateOnly), strings.Join(old, ", ")))
		}
	}
	web, err := n.membership.WebRoot()
	if err != nil || web.NotAfter.Sub(now).Abs() > caExpiryWarningPeriod {
		return out // the warning also stops one year after expiry
	}
	for host := range v.Desired.Hosts() {
		if v.Desired.CertificateFor(host) == nil {
			return append(out, fmt.Sprintf("the cluster's CA certificate, which clients of %s and other hosts have "+
				"installed, expires on %s: have them install its successor, which `perigee cert ca` prints; both "+
				"are valid until then", host, web.NotAfter.Format(time.DateOnly)))
		}
	}
	return out
}
