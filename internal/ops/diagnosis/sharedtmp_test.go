package diagnosis

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestSharedTmpIsOneHintForAllReplicas(t *testing.T) {
	s := Snapshot{Local: Local{SharedTmp: []*perigee.Manifest{{Name: "invoices"}, {Name: "photos"}}}}
	health := Verdict(&perigee.Desired{}, slices.Concat(s.sharedTmpHints(), s.sharedTmpHints()))
	if len(health.Problems) != 2 || health.Verdict != admin.VerdictHealthy {
		t.Errorf("got %+v", health)
	}
}

func TestLateWritesAreOneHintBesideThatForTmp(t *testing.T) {
	jobs := []*perigee.Manifest{{Name: "jobs"}}
	s := Snapshot{Local: Local{SharedTmp: jobs, LateWriters: jobs}}
	health := Verdict(&perigee.Desired{}, slices.Concat(s.lateWriteHints(), s.sharedTmpHints(), s.lateWriteHints()))
	if len(health.Problems) != 2 {
		t.Errorf("got %+v", health.Problems)
	}
}
