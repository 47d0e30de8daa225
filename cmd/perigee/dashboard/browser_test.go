package dashboard

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/test/browser"
	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestPagesPassAccessibilityAudit(t *testing.T) {
	need.VeryLong(t)
	browser.Need(t)
	s := serve(t, newFakeCluster(5, 6), Config{Faults: &fakeFaults{}})
	browser.Run(t, "audit.mjs", append([]string{s.Link()}, allPages...)...)
}

func TestDashboardControlsRespondToInputInBrowser(t *testing.T) {
	browser.Need(t)
	c := newFakeCluster(5, 6)
	c.text = markup
	browser.Run(t, "controls.mjs", serve(t, c, Config{}).Link(), refusedID)
}

// TestMeasuresDashboardPerformanceWithLargeCluster is a part of `make bench-dashboard`.
// TestMeasuresNodeCPUCostOfOpenDashboard in cmd/perigee measures real nodes.
func TestMeasuresDashboardPerformanceWithLargeCluster(t *testing.T) {
	need.Benchmark(t)
	browser.Need(t)
	s := serve(t, newFakeCluster(50, 500), Config{})
	browser.Run(t, "figures.mjs", s.Link())
	browser.Run(t, "audit.mjs", append([]string{s.Link()}, allPages...)...)
}
