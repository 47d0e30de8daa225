package diagnosis

import (
	"fmt"
	"time"
)

// caExpiryWarningPeriod is how long before a CA expires `perigee status` starts to warn.
const caExpiryWarningPeriod = 365 * 24 * time.Hour

// caExpiryWarnings warns that the CA which clients have installed expires. Nodes ignore the expiry of CAs (see package identity).
func (s *Snapshot) caExpiryWarnings() []string {
	if s.WebCAExpires.IsZero() || s.WebCAExpires.Sub(s.Now).Abs() > caExpiryWarningPeriod {
		return nil // the warning also stops one year after expiry
	}
	for host := range s.View.Desired.Hosts() {
		if s.View.Desired.CertificateFor(host) == nil {
			return []string{fmt.Sprintf("the cluster's CA certificate, which clients of %s and other hosts have "+
				"installed, expires on %s: have them install its successor, which `perigee cert ca` prints; both "+
				"are valid until then", host, s.WebCAExpires.Format(time.DateOnly))}
		}
	}
	return nil
}
