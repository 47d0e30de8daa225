package diagnosis

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
)

func TestStatusWarnsWhenNodeClockDiffersFromPeers(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		clocks gossip.Clocks
		want   string // part of the only warning; "" = no warning
	}{
		{gossip.Clocks{Off: 200 * time.Millisecond, Latest: now}, ""},
		{gossip.Clocks{Off: -3 * time.Hour}, "3h0m0s ahead of its peers'"},
		{gossip.Clocks{Off: time.Minute, Peer: "fra-2"}, "1m0s behind fra-2's, and two nodes cannot determine"},
		{gossip.Clocks{Latest: now.Add(2 * time.Hour)}, "2h0m0s ahead of this node's clock"},
		{gossip.Clocks{Waiting: 3, Until: now.Add(time.Hour)}, "3 records are deferred"},
	} {
		got := clockWarnings(c.clocks, now)
		if (c.want == "" && got != nil) || (c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want))) {
			t.Errorf("%+v: %q, want %q", c.clocks, got, c.want)
		}
	}
}

func TestStatusSaysWhyNothingExpires(t *testing.T) {
	var s Snapshot
	for verdict, want := range map[clustertime.Verdict]string{clustertime.Uncompared: "start the nodes", clustertime.Outvoted: "correct its clock"} {
		s.ClockVerdict, s.ClockVerdictAge = verdict, time.Second
		if got := s.expiryProblems(); len(got) > 0 {
			t.Errorf("just after a start: %v", got)
		}
		s.ClockVerdictAge = time.Minute
		if got := s.expiryProblems(); len(got) != 1 || !strings.Contains(got[0].Message, want) {
			t.Errorf("verdict %d: %v", verdict, got)
		}
	}
}
