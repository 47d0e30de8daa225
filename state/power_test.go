//go:build linux

package state

import (
	"math/rand/v2"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/lossyfs"
)

// TestPowerCuts: whatever was acknowledged is there after the power failed amid writes, which takes what was not synced.
func TestPowerCuts(t *testing.T) {
	disk, a, dir := lossyfs.New(), acked{}, t.TempDir()
	for range times(5, 150) {
		unmount, err := disk.Mount(dir)
		if err != nil {
			t.Skip("needs kernel support: FUSE (/dev/fuse, and root or fusermount3):", err)
		}
		a.run(t, dir, disk.Cut)
		if err := unmount(); err != nil {
			t.Fatal(err)
		}
		seed := rand.Uint64()
		t.Logf("cut %d: seed %d", a.ends, seed)
		disk = disk.Crash(rand.New(rand.NewPCG(seed, 0)))
	}
	figure("state_lost_acked_power", a.lost)
	figure("state_lost_acked_power_trials", a.ends)
}
