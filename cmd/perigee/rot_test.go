package main

import (
	"os"
	"os/exec"
	"strconv"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

// TestNodeWithBitFlipsInItsFilesNeverServesCorruptData flips single bits at a few places in every file of a node. `make bench-cluster`
// covers many more places.
func TestNodeWithBitFlipsInItsFilesNeverServesCorruptData(t *testing.T) {
	need.Long(t)
	t.Parallel()
	program, err := exec.LookPath("perigee") // testscript's copy of the test binary
	if err != nil {
		t.Fatal(err)
	}
	perFile, _ := strconv.Atoi(os.Getenv("PERIGEE_ROTS"))
	r, err := survive.FlipBitsOnNode(t.Context(), program, t.TempDir(), max(1, perFile), t.Output())
	if err != nil || r.CorruptServed+r.Crashes > 0 || r.Flips < 15 {
		t.Errorf("%d flips in %d files: %d served, %d fatal, %d unserved, %v: %q", r.Flips, r.Files, r.CorruptServed, r.Crashes, r.Unavailable, err, r.Failures)
	}
	t.Logf("%d flips in %d files, unserved %d: %q", r.Flips, r.Files, r.Unavailable, r.Failures)
}
