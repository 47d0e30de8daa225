//go:build linux

package cluster_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// With a full disk, the node keeps running, reports the problem and accepts no new bundle. It accepts the bundle once
// there is space.
func TestNodeWithFullDiskKeepsRunningAndRefusesNewBundles(t *testing.T) {
	s := begin(t, "fra", "wdc")
	fra := s.member("fra")
	mad, err := s.Join(t.Context(), "mad-1", "mad", lab.NodeConfig{Disk: worker.DefaultReserve + 24*perigee.MiB})
	s.must(err)
	s.settle(time.Minute, s.Members()...)
	s.deploy(fra, "hello", "hi", `placement.pin = ["mad"]`)
	s.answers(time.Minute, fra, "hello", "hi")

	big := make([]byte, 30*perigee.MiB)
	if _, err := rand.Read(big); err != nil {
		t.Fatal(err)
	}
	f, err := cluster.NewFunction(filepath.Join(t.TempDir(), "big"), "big", wasmtest.Answer("big"), "files = \"public/\"\n[placement]\npin = [\"mad\"]", map[string][]byte{"blob": big})
	s.must(err)
	p, err := s.Operator(t.Context(), fra)
	s.must(err)
	if _, err := f.Deploy(t.Context(), p); err == nil || !strings.Contains(err.Error(), "disk_reserve") {
		t.Errorf("a bundle larger than the holder's disk: %v", err)
	}
	s.answers(time.Minute, fra, "hello", "hi")
	if !mad.Running() {
		t.Fatalf("mad-1 ended:\n%s", mad.LogTail())
	}

	// Now nothing fits, not even the records of a deploy that does not involve this node.
	const fill = "dd if=/dev/zero of=data/fill bs=64k; dd if=/dev/zero of=data/fill2 bs=512; true"
	if out, err := mad.Run(t.Context(), "sh", "-c", fill); err != nil {
		t.Fatal(err, out)
	}
	var rev perigee.RevisionID
	for i := range 6 { // more than fits into the last block of a file
		rev = s.deploy(fra, "other", fmt.Sprint("try ", i), fmt.Sprintf("placement.pin = [\"wdc\"]\nenv.PAD = %q", strings.Repeat("x", 1500)))
	}
	s.answers(time.Minute, fra, "other", "try 5")
	s.until(time.Minute, "it can't store what the others have, and runs", func() error {
		here, err := mad.Client.Status(t.Context())
		if err != nil {
			return err
		}
		there, err := fra.Client.Status(t.Context())
		if err == nil && here.State == there.State {
			err = errors.New("it has the same state")
		}
		return err
	})
	s.answers(time.Minute, fra, "hello", "hi")
	if out, err := mad.Run(t.Context(), "rm", "data/fill", "data/fill2"); err != nil {
		t.Fatal(err, out)
	}
	s.settle(time.Minute, s.Members()...)
	mad.Kill()
	s.must(mad.Restart(t.Context()))
	s.settle(time.Minute, s.Members()...)
	if f, _, err := mad.Client.Function(t.Context(), "other"); err != nil || f.Live.ID != rev {
		t.Errorf("what could not be stored at first is not there: %v", err)
	}
}
