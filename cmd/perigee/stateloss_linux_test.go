package main

import (
	"errors"
	"math/rand/v2"
	"os/exec"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

// TestBucketWritesSurviveKillingPrimaryAndWipingItsDisk kills the primary of three nodes and deletes its state. `make bench-state` does that 300
// times.
func TestBucketWritesSurviveKillingPrimaryAndWipingItsDisk(t *testing.T) {
	seed := rand.Uint64()
	r, err := realCluster(t, 3).KillPrimaries(t.Context(), seed, 5)
	checkNoLoss(t, seed, r, err)
}

// TestStateSurvivesPowerCuts discards a single node's unsynced state. `make bench-state` does that 150 times.
func TestStateSurvivesPowerCuts(t *testing.T) {
	need.Long(t)
	seed := rand.Uint64()
	r, err := realCluster(t, 1).CutPower(t.Context(), seed, 5)
	if errors.Is(err, survive.ErrNoFUSE) {
		t.Skip(err)
	}
	checkNoLoss(t, seed, r, err)
}

func realCluster(t *testing.T, nodes int) survive.ClusterConfig {
	t.Helper()
	if testing.Short() {
		t.Skip("starts real nodes; not in -short")
	}
	t.Parallel()
	program, err := exec.LookPath("perigee") // testscript's copy of the test binary
	if err != nil {
		t.Fatal(err)
	}
	return survive.ClusterConfig{Program: program, Dir: t.TempDir(), Nodes: nodes, Log: t.Output()}
}

func checkNoLoss(t *testing.T, seed uint64, r survive.StateResult, err error) {
	t.Helper()
	if err != nil || r.Lost.Total() > 0 || r.Acked[survive.Put] == 0 || r.Acked[survive.Message] == 0 || r.Acked[survive.Webhook] == 0 {
		t.Errorf("seed %d: %v: %+v", seed, err, r)
	}
}
