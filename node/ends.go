package node

import (
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
)

// This file is about dates that need a person. No CA ends for the nodes of this release (package
// identity); the dates of those that the first release made count for its own nodes, and for clients.

// endWarning is how long before such a date `perigee status` speaks of it.
const endWarning = 365 * 24 * time.Hour

// newEndMetrics makes and registers the metric of the first of these dates.
func newEndMetrics(reg prometheus.Registerer, end time.Time) {
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "perigee_node_ca_left_seconds",
		Help: "Time until the first of the cluster's CA certificates expires. Only clients and nodes of version 0.1.0 enforce " +
			"this date.",
	}, func() float64 { return time.Until(end).Seconds() }))
}

// endWorries returns what a person has to do about these dates, in lines for people.
func (n *Node) endWorries(v *perigee.View, now time.Time) (out []string) {
	if end := n.m.MeshEnd(); end.Sub(now) < endWarning {
		var old []string
		for _, p := range v.Observed.ByID() {
			if p.ID != n.ID() && p.Collects == 0 { // the first release, which heeds the date
				old = append(old, string(p.ID))
			}
		}
		if len(old) > 0 {
			out = append(out, fmt.Sprintf("the cluster's CA expires on %s, and nodes of version 0.1.0 will then lose "+
				"their connections: upgrade %s", end.Format(time.DateOnly), strings.Join(old, ", ")))
		}
	}
	web, err := n.m.WebRoot()
	if err != nil || web.NotAfter.Sub(now).Abs() > endWarning {
		return out // who has not done it a year after the end will hardly do it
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
