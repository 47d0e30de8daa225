package diagnosis

import (
	"fmt"

	"github.com/perigee-edge/perigee/node/admin"
)

// Each problem needs a count as well as a share, so that a single event on a quiet link is not reported.
const (
	minSlowExchanges = 5
	minSlowShare     = 0.05

	minLostPackets = 20
	minLossShare   = 0.005
)

// linkProblems warns of requests that pile up between this node and its peers. Packet loss that delays none is only a hint.
func (s *Snapshot) linkProblems() (out []admin.Problem) {
	var slow, lossy []string
	for _, q := range s.Links {
		if !IsNodeUp(s.View, q.Peer) {
			continue
		}

		exchanges := max(q.Exchanges, q.Slow) // a slow one may have begun before the period
		loss := float64(q.PacketsLost) / float64(max(q.PacketsSent, q.PacketsLost, 1))
		switch {
		case q.Slow >= minSlowExchanges && float64(q.Slow) >= minSlowShare*float64(exchanges):
			slow = append(slow, fmt.Sprintf("%s (%d of %d requests, %.1f%% packet loss)", q.Peer, q.Slow, exchanges, 100*loss))
		case q.PacketsLost >= minLostPackets && loss >= minLossShare:
			lossy = append(lossy, fmt.Sprintf("%s (%.1f%%)", q.Peer, 100*loss))
		}
	}

	report := func(kind admin.ProblemKind, severity admin.Severity, peers []string, format string) {
		if len(peers) == 0 {
			return
		}
		out = append(out, admin.Problem{
			Kind:     kind,
			Severity: severity,
			Subject:  admin.Subject{Node: s.Self.ID, Region: s.Self.Region},
			Message:  fmt.Sprintf(format, s.Self.ID, Abbreviate(peers)),
			Command:  "perigee node ls",
		})
	}
	report(admin.ProblemSlowLink, admin.SeverityWarning, slow,
		"in the last minute, requests timed out or waited over a second between %s and %s: check the load of these nodes, and the bandwidth and MTU of the network between them")
	report(admin.ProblemPacketLoss, admin.SeverityInfo, lossy,
		"in the last minute, %s lost packets to %s, which slows large transfers: if this lasts, check the network between these nodes")
	return out
}
