package placement

import (
	"math/rand/v2"
	"testing"
)

// Each world settles, keeps its replicas while the measurements fluctuate, and settles again after a database has moved.
func TestRoutesAreCloseToOracleAndStayPut(t *testing.T) {
	const worlds = 12
	var settled, moved, blind float64
	moves := 0
	for i := range worlds {
		r := rand.New(rand.NewPCG(11, uint64(i)))
		w := NewRouteWorld(r)
		check := func() (extra, withoutProfile float64) {
			extra, withoutProfile, err := w.ExtraCost()
			if err != nil || extra < -1e-9 || extra > 0.25 {
				t.Errorf("world %d costs %.1f %% more than the oracle: %v", i, 100*extra, err)
			}
			return extra / worlds, withoutProfile / worlds
		}
		w.Run(300)
		extra, withoutProfile := check()
		settled, blind = settled+extra, blind+withoutProfile

		before := w.Moves
		w.Run(900)
		moves += w.Moves - before

		nodes := w.View.Observed.ByID()
		w.Databases[0] = nodes[r.IntN(len(nodes))].Region
		w.Run(300)
		extra, _ = check()
		moved += extra
	}
	t.Logf("extra cost: %.1f %%, after a move %.1f %%, without the profile %.1f %%; %d new replicas in three steady hours", 100*settled, 100*moved, 100*blind, moves)
	if settled > 0.05 || moved > 0.05 || blind < 0.3 || moves > 3 {
		t.Error("want at most 5 %, at most 5 %, at least 30 % and at most 3")
	}
}
