package diagnosis

import (
	"fmt"
	"strings"
	"time"
)

// This file warns about the expiry of the cluster's CAs. Current nodes ignore CA expiry dates (see package identity),
// but clients and nodes of version 0.1.0 enforce them.

// caExpiryWarningPeriod is how long before a CA expires `perigee status` starts to warn.
const caExpiryWarningPeriod = 365 * 24 * time.Hour

// caExpiryWarnings returns warnings about CA expiry dates that require action.
func (s *Snapshot) caExpiryWarnings() (out []string) {
	if end := s.MeshCAExpires; end.Sub(s.Now) < caExpiryWarningPeriod {
		var old []string
		for _, p := range s.View.Observed.ByID() {
			if p.ID != s.Self.ID && p.Collects == 0 { // version 0.1.0, which enforces the expiry date
				old = append(old, string(p.ID))
			}
		}
		if len(old) > 0 {
			out = append(out, fmt.Sprintf("the cluster's CA expires on %s, and nodes of version 0.1.0 will then lose "+
				"their connections: upgrade %s", end.Format(time.DateOnly), strings.Join(old, ", ")))
		}
	}
	if s.WebCAExpires.IsZero() || s.WebCAExpires.Sub(s.Now).Abs() > caExpiryWarningPeriod {
		return out // the warning also stops one year after expiry
	}
	for host := range s.View.Desired.Hosts() {
		if s.View.Desired.CertificateFor(host) == nil {
			return append(out, fmt.Sprintf("the cluster's CA certificate, which clients of %s and other hosts have "+
				"installed, expires on %s: have them install its successor, which `perigee cert ca` prints; both "+
				"are valid until then", host, s.WebCAExpires.Format(time.DateOnly)))
		}
	}
	return out
}
