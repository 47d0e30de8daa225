package replica

import (
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

func TestLogHoldOutlastsCompactionUpToItsLimit(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		g, cmd := c.group("a"), command(addOp("n", 1))
		hold := g.HoldLog()
		from, err := g.Position(c.t.Context())
		c.must(err)
		cmd.Time = time.Now().UnixMilli()
		readAfterWriting := func(cost int) error {
			for range cost / entryCost / 1000 {
				inGroup(g, func() {
					g.wake()
					g.proposals = slices.Repeat([]*pb.Entry{{Data: cmd.Encode()}}, 1000)
				})
				c.put("k", "1")
			}
			time.Sleep(2 * sleepAfterTicks * tickInterval)
			_, _, err := g.CommandsAfter(c.t.Context(), from, 1)
			return err
		}
		c.must(readAfterWriting(retainedLog + 2*compactEvery))
		inGroup(g, func() { hold.limit = retainedLog })
		if err := readAfterWriting(2 * compactEvery); !errors.Is(err, ErrCompacted) {
			c.t.Errorf("beyond the limit: %v", err)
		}
		if s := c.persistentState("a"); s.Compacted != s.Applied {
			c.t.Errorf("a hold that has lapsed keeps the entries from %d to %d", s.Compacted, s.Applied)
		}
	})
}
