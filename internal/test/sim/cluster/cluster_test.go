package cluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// firstSeed is SEED, or random.
var firstSeed = func() uint64 {
	if seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		return seed
	}
	return rand.Uint64() >> 32
}()

// trials runs a few trials, once for all tests; make bench-cluster runs a thousand.
var trials = sync.OnceValues(func() (verdicts map[uint64]TrialResult, err error) {
	verdicts = map[uint64]TrialResult{}
	for seed := firstSeed; seed < firstSeed+15; seed++ {
		if verdicts[seed], err = RunFaultTrial(seed); err != nil {
			return nil, fmt.Errorf("SEED=%d: %w", seed, err)
		}
	}
	return verdicts, nil
})

// each checks one invariant in all trials.
func each(t *testing.T, invariant string, broken func(TrialResult) []string) {
	t.Helper()
	t.Logf("SEED=%d", firstSeed)
	verdicts, err := trials()
	if err != nil {
		t.Fatal(err)
	}
	acked := 0
	for seed, v := range verdicts {
		if bad := broken(v); len(bad) > 0 {
			t.Errorf("SEED=%d: %s: %v", seed, invariant, bad)
		}
		acked += v.Acked
	}
	if acked < 20 {
		t.Errorf("only %d deploys were acknowledged in %d trials", acked, len(verdicts))
	}
}

func TestAllNodesEndWithSameRecords(t *testing.T) {
	each(t, "all hold the same records in the end", func(v TrialResult) []string { return v.Diverged })
}

func TestAcknowledgedRecordsAreNeverLost(t *testing.T) {
	each(t, "what was acknowledged is everywhere in the end", func(v TrialResult) []string { return v.Lost })
}

// TestGarbageCollectingOldDeploysDoesNotLoseConcurrentDeploy replays a trial in which a node stores a conflicting head
// just after the last copy of one of its ancestors was collected.
func TestGarbageCollectingOldDeploysDoesNotLoseConcurrentDeploy(t *testing.T) {
	if v, err := RunFaultTrial(2672099839); err != nil || len(v.Lost) > 0 {
		t.Errorf("lost %v, error %v", v.Lost, err)
	}
}

// TestConcurrentDeploysWithEqualTimestampsAreOrderedByID replays a trial in which only one of two such deploys fits into
// the history.
func TestConcurrentDeploysWithEqualTimestampsAreOrderedByID(t *testing.T) {
	if v, err := RunFaultTrial(1223968436); err != nil || len(v.Lost) > 0 {
		t.Errorf("lost %v, error %v", v.Lost, err)
	}
}

func TestReplacedDeploysNeverReturn(t *testing.T) {
	each(t, "what was replaced, by a deploy or a removal, never counts again", func(v TrialResult) []string { return v.Resurrected })
}

func TestObsoleteDeployRecordsAreGarbageCollected(t *testing.T) {
	gone := 0
	each(t, "pointers are collected", func(v TrialResult) []string { gone += v.GarbageCollectedRecords; return nil })
	if gone < 100 {
		t.Errorf("only %d pointers were collected", gone)
	}
}

func TestAllNodesAgreeOnLiveRevision(t *testing.T) {
	each(t, "the same revision wins everywhere", func(v TrialResult) []string { return v.DifferentWinners })
}

func TestSameSeedGivesIdenticalSimulationRun(t *testing.T) {
	seed := firstSeed
	t.Logf("SEED=%d", seed)
	one, err := RunFaultTrial(seed)
	if err != nil {
		t.Fatal(err)
	}
	again, err := RunFaultTrial(seed)
	if err != nil {
		t.Fatal(err)
	}
	other, err := RunFaultTrial(seed + 1)
	if err != nil {
		t.Fatal(err)
	}
	if one.EventTraceHash != again.EventTraceHash {
		t.Error("the same seed gave another run")
	}
	if one.EventTraceHash == other.EventTraceHash {
		t.Error("another seed gave the same run")
	}
}

func TestRecordsReach200NodesQuickly(t *testing.T) {
	need.VeryLong(t)
	t.Logf("SEED=%d", firstSeed)
	s, err := MeasurePropagation(Config{Seed: firstSeed, Nodes: 200, Loss: 0.05}, 0.1, 20)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("p50 %s, p99 %s, max %s", s.Percentile(0.5), s.Percentile(0.99), s.Percentile(1))
	if s.Missed > 0 || s.Percentile(0.99) > 1500*time.Millisecond {
		t.Errorf("missed %d, p99 %s", s.Missed, s.Percentile(0.99))
	}
}

func TestForgedAndReplayedRecordsAreRejected(t *testing.T) {
	tried, accepted, err := Byzantine(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range accepted {
		t.Errorf("accepted: %s", name)
	}
	names := map[string]bool{}
	for _, name := range tried {
		names[name] = true
	}
	if len(names) != len(tried) || len(tried) < 80 {
		t.Errorf("%d attacks, %d names", len(tried), len(names))
	}
	t.Logf("%d attacks", len(tried))
}
