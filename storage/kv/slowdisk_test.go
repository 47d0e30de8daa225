package kv

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/storage/group"
)

var (
	soundDisk     = machine.DiskSpeed{AtMost: time.Millisecond}
	slowDisk      = machine.DiskSpeed{AtLeast: time.Second / 2, AtMost: time.Second / 2, Unreliable: true}
	recoveredDisk = machine.DiskSpeed{AtMost: time.Millisecond, Unreliable: true}
)

func TestPrimaryLeavesSlowDiskOnlyForClearlyFasterOne(t *testing.T) {
	nodes := smallestClusters[perigee.GuaranteeMajority]
	simulate(t, nodes, func(w *world) {
		w.settled(perigee.GuaranteeMajority)
		for _, step := range []struct {
			name    string
			disks   [3]machine.DiskSpeed
			primary perigee.NodeID
		}{
			{"the others are unknown", [3]machine.DiskSpeed{slowDisk}, "fra-1"},
			{"all are slow", [3]machine.DiskSpeed{slowDisk, slowDisk, slowDisk}, "fra-1"},
			{"one is faster", [3]machine.DiskSpeed{slowDisk, slowDisk, soundDisk}, "par-1"},
			{"all are slow again", [3]machine.DiskSpeed{slowDisk, slowDisk, slowDisk}, "par-1"},
			{"all have just recovered", [3]machine.DiskSpeed{recoveredDisk, recoveredDisk, recoveredDisk}, "par-1"},
			{"all are sound", [3]machine.DiskSpeed{soundDisk, soundDisk, soundDisk}, "fra-1"},
		} {
			before := w.primaryClaim()
			for i, id := range nodes {
				w.disks.Store(id, step.disks[i])
			}
			time.Sleep(40 * time.Second)

			after := w.primaryClaim()
			if after.Node != step.primary || (after.Node == before.Node && after.Number != before.Number) {
				w.t.Fatalf("%s: the primary went from %+v to %+v, want %s", step.name, before, after, step.primary)
			}
			w.want("ams-1", "GET", key, "", 200, "one")
		}
	})
}

func TestOperatorCanMovePrimaryBackOnceItsDiskHasRecovered(t *testing.T) {
	simulate(t, smallestClusters[perigee.GuaranteeStandby], func(w *world) {
		w.settled(perigee.GuaranteeStandby)
		w.disks.Store(perigee.NodeID("ams-1"), soundDisk)
		w.disks.Store(perigee.NodeID("fra-1"), slowDisk)
		time.Sleep(40 * time.Second)
		if err := w.service("ams-1").groups.Move(w.t.Context(), group.KeyNamed(function), "fra-1"); err == nil || !strings.Contains(err.Error(), "much slower") {
			w.t.Errorf("a move to a slow disk: %v", err)
		}

		w.disks.Store(perigee.NodeID("fra-1"), recoveredDisk)
		time.Sleep(time.Second)
		w.must(w.service("ams-1").groups.Move(w.t.Context(), group.KeyNamed(function), "fra-1"))
		time.Sleep(40 * time.Second)
		if primary := w.primaryClaim().Node; primary != "fra-1" {
			w.t.Errorf("the primary is %s", primary)
		}
	})
}
