package sandbox

import (
	"slices"
	"testing"
	"testing/synctest"
)

func TestLayersLeaveTheNodeItsReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g diskGuard
		var killed []string
		sizes := map[string]int64{"tiny": 1 << 20, "steady": 100 << 20, "growing": 0}
		remove := map[string]func(){}
		for name := range sizes {
			remove[name] = g.add(&guardedLayer{
				limit:   10 << 30,
				measure: func() (int64, error) { return sizes[name], nil },
				kill:    func(string) { killed = append(killed, name) },
			})
		}
		expect := func(freeMiB int64, want ...string) {
			t.Helper()
			for range 4 {
				g.check(diskSpace{freeMiB << 20, maxDiskReserve})
				synctest.Wait()
			}
			if !slices.Equal(killed, want) {
				t.Fatalf("with %d MiB free, the guard has killed %v, want %v", freeMiB, killed, want)
			}
		}
		expect(5000)
		sizes["growing"] = 4950 << 20
		expect(50, "growing")
		remove["growing"]()
		expect(1000, "growing") // something else fills the disk
		expect(50, "growing", "steady")
		remove["steady"]()
		expect(0, "growing", "steady")
	})
}
