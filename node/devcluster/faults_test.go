package devcluster_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestFaultInjectionStopsRegionsAndCutsLinks(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a real cluster; not in -short")
	}
	t.Parallel()
	faults := devcluster.NewFaults(start(t, true, "fra", "wdc"))
	if err := faults.SetRegionStopped(t.Context(), "fra", true); err != nil || !faults.RegionStopped("fra") {
		t.Fatalf("fra did not stop: %v", err)
	}
	if err := faults.SetRegionStopped(t.Context(), "wdc", true); err == nil || faults.RegionStopped("wdc") {
		t.Error("the last region was stopped")
	}
	if faults.SetLinkCut("fra", "wdc", true); !faults.LinkCut("wdc", "fra") {
		t.Error("the link is not cut in both directions")
	}
	if err := faults.Repair(t.Context()); err != nil || faults.RegionStopped("fra") || faults.LinkCut("fra", "wdc") {
		t.Errorf("the cluster was not repaired: %v", err)
	}
}

func TestIdleClusterLooksForFailuresAgainAfterAFault(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a real cluster; not in -short")
	}
	t.Parallel()
	var faultless func() bool
	c := startWith(t, devcluster.Config{
		Regions:     []perigee.Region{"fra", "wdc", "syd"},
		NoLatency:   true,
		SaveIdleCPU: true,
		Configure:   func(cfg *node.Config) { faultless = cfg.Faultless },
	})
	faults := devcluster.NewFaults(c)
	if err := faults.Repair(t.Context()); err != nil || !faultless() {
		t.Fatalf("a repair without a fault ended the savings, or failed: %v", err)
	}

	if err := faults.SetRegionStopped(t.Context(), "syd", true); err != nil || faultless() {
		t.Fatalf("a stopped region did not end the savings, or failed: %v", err)
	}
	first, stopped := c.Members()[0], c.Members()[2]
	eventually(t, time.Minute, "the stopped node is dead", func() error {
		if state := first.View().Observed.Nodes[stopped.ID()].State; state != perigee.NodeDead {
			return fmt.Errorf("it is %s", state)
		}
		return nil
	})
	if err := faults.Repair(t.Context()); err != nil {
		t.Error(err)
	}
}
