package residency

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee/internal/test/mutant"
)

// The test uses fake time, because gateways wait for updates of placement rules.
func TestNoDataLeavesResidencyUnderFaults(t *testing.T) { synctest.Test(t, campaign) }

func campaign(t *testing.T) {
	seed := rand.Uint64()
	w, err := New(seed)
	if err != nil {
		t.Fatal(err)
	}
	for range 10_000 {
		if w.Step(); w.Violations() > 0 {
			t.Fatalf("seed %d: a violation in step %d: %+v", seed, w.Steps, w.Results)
		}
	}
	if err := w.CheckTelemetry(); err != nil {
		t.Fatal(err)
	}
	t.Logf("seed %d: %+v", seed, w.Results)
	if v := w.Violations(); v > 0 {
		t.Errorf("seed %d: %d violations: %+v", seed, v, w.Results)
	}
	for what, n := range map[string]int{"runs": w.Invocations, "hops": w.Forwarded, "refusals": w.Refused, "holders": w.PlannedReplicas, "seals": w.SecretRecipients, "keys": w.TLSTerminators,
		"requests that must not be written about": w.RestrictedRequests, "lines": w.LogLines, "series": w.MetricSeries} {
		if n < 100 {
			t.Errorf("seed %d: only %d %s: the campaign tries too little", seed, n, what)
		}
	}
}

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}
