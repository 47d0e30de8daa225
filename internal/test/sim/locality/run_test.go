package locality

import "testing"

func TestChosenRegionsAreCloseToTheOracle(t *testing.T) {
	f := Run(0, 60)
	if f.Worse > 0 || f.OracleMedian > 1.05 || f.OracleP95 > 1.25 || f.UndoMedian > 20 || f.ComparedPercent >= 1 || f.AddedPercent > 2 {
		t.Errorf("%+v", f)
	}
}
