package locality

import "testing"

func TestChosenRegionsAreCloseToTheOracle(t *testing.T) {
	f := Run(0, 60)
	if f.Worse > 0 || f.OracleMedian > 1.05 || f.OracleP95 > 1.25 || f.UndoMedian > 20 || f.ComparedPercent >= 1 || f.AddedPercent > 2 {
		t.Errorf("%+v", f)
	}
}

// In this workload, one request in five makes 60 round trips, so a few quick results can look like a recovery.
func TestRareSlowRequestsDoNotMakeARouteFlap(t *testing.T) {
	if f := Run(120, 1); f.MostChanges > 2 {
		t.Errorf("%+v", f)
	}
}
