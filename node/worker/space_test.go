package worker

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func (s *single) wantCompiled(when string, want int) {
	s.t.Helper()
	if records, _ := filepath.Glob(filepath.Join(s.dir, "code", "receipts", "*")); len(records) != want {
		s.t.Fatalf("%s: %d modules are compiled, want %d", when, len(records), want)
	}
}

// collectLater runs the rounds in which all grace periods end.
func (s *single) collectLater() {
	for hours := range time.Duration(3) {
		s.rep.reconcile(time.Now().Add((hours+1)*time.Hour), true)
		s.rep.goroutines.Wait()
	}
}

func TestCodeGoesWithItsLastBundleUnlessTheCacheIsShared(t *testing.T) {
	s := newSingle(t)
	owns := true
	s.rep.cfg.OwnsCode = func() bool { return owns }
	for name, text := range map[string]string{"a": "same", "b": "same", "c": "other"} {
		s.deploy(s.pack(name, wasmtest.Answer(text), perigee.Policy{}))
	}

	s.remove("a")
	s.collectLater()
	s.wantCompiled("while another function has the module", 2)
	s.remove("b")
	s.collectLater()
	s.wantCompiled("after the last bundle", 1)

	owns = false
	s.remove("c")
	s.collectLater()
	s.rep.FreeCode(perigee.GiB)
	s.wantCompiled("in a shared cache", 1)
}

// pretendCompiled copies the only compile record for an engine, which would take too long to compile.
func (s *single) pretendCompiled(e *engine.Engine) {
	s.t.Helper()
	s.wantCompiled("before the engine", 1)
	records, _ := filepath.Glob(filepath.Join(s.dir, "code", "receipts", "*"))

	var record map[string]any
	text, err := os.ReadFile(records[0])
	if err := errors.Join(err, json.Unmarshal(text, &record)); err != nil {
		s.t.Fatal(err)
	}

	record["module"] = e.Digest
	text, err = json.Marshal(record)
	if err := errors.Join(err, os.WriteFile(filepath.Join(filepath.Dir(records[0]), "engine.json"), text, 0o600)); err != nil {
		s.t.Fatal(err)
	}
}

func TestCodeOfAnUnusedEngineStaysOnlyIfDeploysUseIt(t *testing.T) {
	for e, want := range map[*engine.Engine]int{engine.JavaScript: 1, engine.PreviousJavaScript: 0} {
		s := newSingle(t)
		s.rep.cfg.OwnsCode = func() bool { return true }
		s.deploy(s.pack("a", wasmtest.Answer("a"), perigee.Policy{}))
		s.pretendCompiled(e)

		s.remove("a")
		s.collectLater()
		s.wantCompiled("with the unused engine "+e.Digest.Short(), want)
	}
}

func TestShortDiskTakesTheCodeOfRollbacksButNotOfLiveRevisions(t *testing.T) {
	s := newSingle(t)
	s.rep.cfg.OwnsCode = func() bool { return true }
	var revisions []*perigee.Revision
	for _, text := range []string{"first", "second", "third"} {
		rev := s.deploy(s.pack("a", wasmtest.Answer(text), perigee.Policy{}))
		s.collectLater()
		revisions = append(revisions, rev)
	}
	s.wantCompiled("while there is room", 3)

	s.runtime.Unload(revisions[2].ID) // as on a cold replica
	s.rep.FreeCode(1)
	s.wantCompiled("after a small shortage", 2)
	s.rep.FreeCode(perigee.GiB)
	s.wantCompiled("after a large shortage", 1)

	if err := s.rep.Ensure(t.Context(), revisions[0], perigee.Warm, ""); err != nil {
		t.Fatalf("a rollback must compile again: %v", err)
	}
}

func TestImageThatDoesNotFitTakesTheCodeOfRollbacks(t *testing.T) {
	s := newSingle(t)
	s.rep.cfg.OwnsCode = func() bool { return true }
	for _, text := range []string{"first", "second"} {
		s.deploy(s.pack("a", wasmtest.Answer(text), perigee.Policy{}))
		s.collectLater()
	}
	roomFor := func(size perigee.Bytes) error {
		image := perigee.Image{Layers: []perigee.Layer{{Digest: perigee.Digest{1}, Size: size}}}
		return s.rep.roomForLayers(&perigee.Manifest{Name: "b", Container: &perigee.Container{Images: []perigee.Image{image}}})
	}

	if err := roomFor(perigee.KiB); err != nil {
		t.Fatal(err)
	}
	s.wantCompiled("after an image that fits", 2)

	if err := roomFor(perigee.Bytes(s.rep.cfg.Disk.Room())); !errors.Is(err, errNoDiskSpace) {
		t.Fatalf("got %v, want a refusal", err)
	}
	s.wantCompiled("after an image that does not fit", 1)
}

type changingDisk struct {
	vfs.OS
	free atomic.Int64
}

func (d *changingDisk) Free(string) (int64, error) { return d.free.Load(), nil }

func TestDiskCountsAsFullOnlyIfReliefFails(t *testing.T) {
	for name, tt := range map[string]struct {
		takes time.Duration
		frees perigee.Bytes
		full  bool
	}{
		"enough is freed":  {time.Second, perigee.GiB, false},
		"nothing is freed": {time.Second, 0, true},
		"it is too slow":   {2 * reliefPatience, perigee.GiB, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			fsys, wasFull := &changingDisk{}, false
			fsys.free.Store(int64(DefaultReserve) - 1)
			d := NewDisk(fsys, t.TempDir(), DefaultReserve, slog.New(slog.DiscardHandler))
			d.Notify(func(full bool) { wasFull = wasFull || full })
			d.OnShortage(func(context.Context) {
				time.Sleep(tt.takes)
				fsys.free.Add(int64(tt.frees))
			})

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := d.Run(ctx); err != nil || wasFull != tt.full {
				t.Errorf("%s: full = %v, error %v", name, wasFull, err)
			}
		})
	}
}
