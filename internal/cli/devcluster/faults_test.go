package devcluster_test

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/cli/devcluster"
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
