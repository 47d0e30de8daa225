package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

func TestRecordNamingNewPrimaryIsNotFutureDatedByFastLocalClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		for name, c := range map[string]struct {
			clocks gossip.Clocks
			want   time.Time
		}{
			"in sync":              {gossip.Clocks{}, now},
			"ahead":                {gossip.Clocks{Off: -time.Hour}, now.Add(-time.Hour)},
			"ahead of one peer":    {gossip.Clocks{Off: -time.Hour, Peer: "b"}, now},
			"after an older claim": {gossip.Clocks{Off: -time.Hour, Latest: now.Add(-time.Minute)}, now.Add(-time.Minute + time.Millisecond)},
		} {
			if got := claimTimestamp(record.HLCAt(now), c.clocks).Time(); !got.Equal(c.want) {
				t.Errorf("%s: %v, want %v", name, got, c.want)
			}
		}
	})
}
