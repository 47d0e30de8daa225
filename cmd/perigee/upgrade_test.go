package main

import (
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

// TestNodeUpgradeUnderLoadLosesNoWrites upgrades a node twice and then kills it, while clients write every kind of data and
// call functions. `make bench-upgrade` does this hundreds of times.
func TestNodeUpgradeUnderLoadLosesNoWrites(t *testing.T) {
	need.Long(t)
	upgraded(t, survive.UpgradeConfig{Programs: []string{upgradable(t)}, Nodes: 1, Upgrades: 2})
}

// TestRollingUpgradeFromEarlierReleaseLosesNoWrites upgrades a cluster node by node under the same load. PERIGEE_OLD is the path of
// the previous release's binary.
func TestRollingUpgradeFromEarlierReleaseLosesNoWrites(t *testing.T) {
	program, old := upgradable(t), os.Getenv("PERIGEE_OLD")
	if old == "" {
		t.Skip("needs the previous release: run `make test-all` in a clone with the full history")
	}
	upgraded(t, survive.UpgradeConfig{Programs: []string{old, program}, Nodes: 3, Upgrades: 6})
}

func upgradable(t *testing.T) string {
	t.Helper()
	if testing.Short() || runtime.GOOS != "linux" {
		t.Skip("starts real nodes, of which two share ports of QUIC; not in -short, and on Linux only")
	}
	program, err := exec.LookPath("perigee") // testscript's copy of the test binary
	if err != nil {
		t.Fatal(err)
	}
	return program
}

func upgraded(t *testing.T, c survive.UpgradeConfig) {
	t.Helper()
	c.Dir, c.Seed, c.Log = t.TempDir(), rand.Uint64(), t.Output()
	u, err := c.Upgrade(t.Context())
	if err != nil || u.Lost+u.State.Lost.Total()+u.Truncated > 0 || u.Acked == 0 || u.Kills == 0 || u.Completed == 0 {
		t.Errorf("%v: %+v", err, u)
	}
}
