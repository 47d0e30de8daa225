package diagnosis

import (
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/admin"
)

func (s *Snapshot) clockProblems() []admin.Problem {
	severity := admin.SeverityWarning
	if s.Clocks.Off.Abs() > gossip.MaxClockOff { // the node rejects changes
		severity = admin.SeverityCritical
	}
	return s.ownProblems(admin.ProblemClock, severity, "perigee node ls", clockWarnings(s.Clocks, s.Now))
}

// clockProblemsForPeers reports this node's clock skew in words that make sense when another node shows them.
func (s *Snapshot) clockProblemsForPeers() []admin.Problem {
	off := s.Clocks.Off.Abs()
	if off <= gossip.MaxClockOff {
		return nil
	}
	return s.ownProblems(admin.ProblemClock, admin.SeverityCritical, "perigee node ls", []string{
		fmt.Sprintf("the clock of %s differs from its peers' by %v, so it rejects all changes except revocations: correct the wrong clock (NTP)", s.Self.ID, off.Round(100*time.Millisecond)),
	})
}

// clockWarnings returns warnings about clock skew and about records with timestamps in the future.
func clockWarnings(c gossip.Clocks, now time.Time) (out []string) {
	if c.Off.Abs() > gossip.MaxClockOff {
		way := "behind"
		if c.Off < 0 {
			way = "ahead of"
		}
		off := c.Off.Abs().Round(100 * time.Millisecond)
		if c.Peer != "" {
			out = append(out, fmt.Sprintf("this node's clock is %v %s %s's, and two nodes cannot determine which is "+
				"right: correct the wrong clock (NTP); until then both nodes reject all changes except revocations "+
				"and order no certificates", off, way, c.Peer))
		} else {
			out = append(out, fmt.Sprintf("this node's clock is %v %s its peers': correct it (NTP); until then it "+
				"rejects all changes except revocations and orders no certificates", off, way))
		}
	}
	if ahead := c.Latest.Sub(now); ahead > gossip.MaxClockOff {
		out = append(out, fmt.Sprintf("the latest record has timestamp %s, %v ahead of this node's clock: either its "+
			"author's clock or this node's clock is wrong; the cluster keeps working, and new records get later "+
			"timestamps",
			c.Latest.UTC().Format(time.RFC3339), ahead.Round(time.Second)))
	}
	if c.Waiting > 0 {
		out = append(out, fmt.Sprintf("%d records are deferred until %s because their timestamps are more than a week "+
			"ahead of this node's clock: correct the clock if it is behind (NTP); otherwise their author had a "+
			"wrong clock, and `perigee restore` from a backup omits them",
			c.Waiting, c.Until.UTC().Format(time.RFC3339)))
	}
	return out
}

// clockDoubtGrace covers the comparison of clocks after a start.
const clockDoubtGrace = 10 * time.Second

// expiryProblems explains why this node deletes nothing by age.
func (s *Snapshot) expiryProblems() []admin.Problem {
	if s.ClockVerdict == clustertime.Trusted || s.ClockVerdictAge < clockDoubtGrace {
		return nil
	}
	cause := "no other node has confirmed its time: check its clock (NTP), and start the nodes that are down or remove them"
	if s.ClockVerdict == clustertime.Outvoted {
		cause = "most nodes have another time: correct its clock (NTP)"
	}
	return s.ownProblems(admin.ProblemClock, admin.SeverityWarning, "perigee node ls", []string{
		fmt.Sprintf("%s deletes no expired data, even from a full bucket, and postpones changes of a bucket's ttl, because %s", s.Self.ID, cause),
	})
}
