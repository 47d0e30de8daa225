package locality

import "testing"

func TestChosenRegionsAreCloseToTheOracle(t *testing.T) {
	f := Run(0, 60)
	if f.Worse > 0 || f.OracleMedian > 1.05 || f.OracleP95 > 1.25 || f.MostChanges > 1 || f.UndoP95 > 20 || f.ComparedPercent >= 1 || f.AddedPercent > 2 {
		t.Errorf("%+v", f)
	}
}

// In these workloads only some requests are slow or refused, so a few good results can look like a gain or a recovery.
func TestRareSlowRequestsDoNotMakeARouteFlap(t *testing.T) {
	for _, seed := range []uint64{120, 181, 1155, 1176, 1419, 1662, 1823, 1_000_110, 1_000_842, 2_000_017} {
		if f := Run(seed, 1); f.MostChanges > 1 {
			t.Errorf("seed %d: %+v", seed, f)
		}
	}
}

// The nearest region refuses none of the requests and the current one 6%, but few of them during their first trial.
func TestRareRefusalsUndoAMove(t *testing.T) {
	if f := Run(2_000_715, 1); f.Worse > 0 {
		t.Errorf("%+v", f)
	}
}
