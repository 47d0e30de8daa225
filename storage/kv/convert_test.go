package kv

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/legacy"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

// The directories of old data, before and after this release has moved it.
const (
	legacyStreamsDirName = "jetstream"
	legacyDir            = "legacy"
)

// writeLegacy stores a bucket as release 259d872 does. Entries are written as "key=value", or "key" for a deletion.
func (w *world) writeLegacy(id perigee.NodeID, info nats.Info, entries ...string) (label string) {
	e := must(nats.Open(nats.Config{Dir: w.service(id).cfg.Dir}))
	defer e.Close()
	info.Function = function
	b := must(e.Create(info))
	for _, entry := range entries {
		key, value, put := strings.Cut(entry, "=")
		must(b.Put(&store.Entry{Key: key, Value: []byte(value), Removed: !put, Type: "text/x", Time: time.Now(), Version: store.Version{Number: info.Number}}))
	}
	return b.ID()
}

func (w *world) legacyGone(id perigee.NodeID) {
	w.t.Helper()
	w.until("the old files to be deleted", func() bool { return !pathExists(filepath.Join(w.service(id).cfg.Dir, legacyDir)) })
}

func TestLegacyBucketsConvertWithETagsIntact(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {History: 1}}, "fra-1", "ams-1", "par-1")
	w.Claim(function, &perigee.Primary{Node: "fra-1", Number: 7, Standby: "ams-1", Since: time.Now()})
	label := w.writeLegacy("fra-1", nats.Info{Name: "cart", Number: 7, Limits: perigee.BucketLimits{History: 1}}, "a=0", "a=1", "gone=x", "b=2", "a=3", "gone")
	w.writeLegacy("fra-1", nats.Info{Name: "cart", Number: 3, Role: legacy.RoleSetAside}, "a=lost a promotion")
	w.writeLegacy("fra-1", nats.Info{Name: "dropped", Number: 7, Removed: time.Now().Unix()}, "a=undeclared")
	w.writeLegacy("ams-1", nats.Info{Name: "cart", Number: 7, Role: "copy"}, "a=an outdated copy")
	w.run()
	if etag := w.want("ams-1", "GET", key, "", 200, "3").Get("Etag"); etag != `"7-5"` {
		t.Errorf("the ETag has changed to %s", etag)
	}
	w.want("ams-1", "GET", key+"?version=7-2", "", 200, "1")
	w.wantKeys(cartURL, "b", "a")
	if etag := w.want("par-1", "PUT", cartURL+"b", "4", 204, "", "If-Match", `"7-4"`).Get("Etag"); etag != `"8-7"` {
		t.Errorf("the first new ETag is %s", etag)
	}
	if changes := (&follower{w, "7-4-5-" + label}).read("fra-1", ""); changes != "a -gone b" {
		t.Errorf("changes after an old mark: %q", changes)
	}
	w.settled(perigee.GuaranteeMajority)
	w.legacyGone("fra-1")
	w.legacyGone("ams-1")
	if aside, removed := w.export("fra-1", KeptAside), w.export("fra-1", KeptRemoved); !strings.Contains(aside, "lost a promotion") || !strings.Contains(removed, "undeclared") {
		t.Errorf("set aside %q, removed %q", aside, removed)
	}
	w.service("fra-1").stop()
	if e, err := nats.Open(nats.Config{Dir: w.service("fra-1").cfg.Dir}); err == nil {
		e.Close()
		t.Error("an earlier release opens the directory, and would serve empty buckets")
	}
}

// A crash can leave the directory in any of these states. Each of them converts, and none serves outdated data.
func TestConversionResumesAfterCrash(t *testing.T) {
	for _, step := range []string{"moved", "half written", "not announced", "not deleted"} {
		t.Run(step, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1")
			legacyPrimary, dir, saved, want := &perigee.Primary{Node: "fra-1", Number: 1}, w.service("fra-1").cfg.Dir, t.TempDir(), "old"
			w.Claim(function, legacyPrimary)
			w.writeLegacy("fra-1", nats.Info{Name: "cart", Number: 1}, "a=old")
			w.must(os.CopyFS(saved, os.DirFS(filepath.Join(dir, legacyStreamsDirName))))
			if step == "not announced" || step == "not deleted" {
				want = "new"
				w.want("fra-1", "PUT", key, want, 204, "")
			}
			w.restart("fra-1", func(string) {
				w.must(errors.Join(os.RemoveAll(filepath.Join(dir, legacyDir)), os.CopyFS(filepath.Join(dir, legacyDir, legacyStreamsDirName), os.DirFS(saved))))
				switch step {
				case "half written":
					w.must(errors.Join(os.MkdirAll(filepath.Join(dir, "tmp", "1"), 0o700), os.WriteFile(filepath.Join(dir, "tmp", "1", "state.db"), []byte("SQLite"), 0o600)))
					fallthrough
				case "moved":
					w.must(os.RemoveAll(filepath.Join(dir, legacyStreamsDirName)))
				case "not announced":
					w.Claim(function, legacyPrimary)
				}
			})
			w.want("fra-1", "GET", key, "", 200, want)
			w.legacyGone("fra-1")
			if w.want("fra-1", "GET", key, "", 200, want); w.export("fra-1", KeptAside) != "" {
				t.Error("a converted bucket was also set aside")
			}
		})
	}
}

// While the disk is too full to convert, the old buckets stay intact and readable, and can be backed up.
func TestLegacyBucketsStayReadableOnFullDisk(t *testing.T) {
	need.LongOrRace(t)
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1")
	w.Claim(function, &perigee.Primary{Node: "fra-1", Number: 1})
	entries := []string{"a=one"}
	for i := range 3 {
		entries = append(entries, fmt.Sprint("large", i, "=", strings.Repeat("x", legacy.MaxLowDiskBytes/3+1)))
	}
	w.writeLegacy("fra-1", nats.Info{Name: "cart", Number: 1}, entries...)
	w.setFull("fra-1", true)
	w.run()
	w.warns("fra-1", "read-only until fra-1 has converted it")
	w.want("fra-1", "GET", key, "", 200, "one")
	w.want("fra-1", "PUT", key, "refused", 507, "read-only until fra-1 has converted it")

	// One backup ends before the conversion. The other one begins before it and ends after it.
	for _, afterPart := range []func(){func() {}, func() { w.setFull("fra-1", false); w.legacyGone("fra-1") }} {
		restored := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "mad-1")
		restorer, parts := must(OpenRestorer(restored.node["mad-1"].cfg.Dir)), 0
		w.must(w.node["fra-1"].Dump(t.Context(), function, func(part []byte) error {
			afterPart()
			parts++
			return restorer.Add(function, part)
		}))
		if restorer.Close(); parts < 2 {
			t.Errorf("the dump has %d parts, want several", parts)
		}
		restored.run()
		restored.until("a primary", func() bool { return restored.primaryClaim() != nil })
		for _, entry := range entries {
			name, value, _ := strings.Cut(entry, "=")
			if _, got, _ := restored.ask("mad-1", "GET", cartURL+name, ""); got != value {
				t.Errorf("%s has %d bytes after the restore, want %d", name, len(got), len(value))
			}
		}
		restored.want("mad-1", "PUT", key, "two", 204, "", "If-Match", `"1-1"`)
	}
	w.want("fra-1", "PUT", key, "two", 204, "", "If-Match", `"1-1"`)
}

// A primary that was down during a promotion must not convert its outdated buckets before it has learned of that.
func TestReplacedPrimaryDoesNotConvertItsOutdatedLegacyBuckets(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	w.writeLegacy("fra-1", nats.Info{Name: "cart", Number: 1}, "a=outdated")
	w.writeLegacy("ams-1", nats.Info{Name: "cart", Number: 2}, "a=current")
	w.Claim(function, &perigee.Primary{Node: "fra-1", Number: 1, Standby: "ams-1"})
	if err := w.node["fra-1"].unconverted.(*legacy.Reader).ConvertNow(t.Context(), function); !errors.Is(err, legacy.ErrStandbyMayBePromoted) {
		t.Fatalf("conversion: %v", err)
	}
	w.Claim(function, &perigee.Primary{Node: "ams-1", Number: 2})
	w.run()
	w.want("fra-1", "GET", key, "", 200, "current")
	w.until("the outdated bucket to be set aside", func() bool { return strings.Contains(w.export("fra-1", KeptAside), "outdated") })
}

func TestPromotingUnconvertedStandbyRequiresForce(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	w.writeLegacy("ams-1", nats.Info{Name: "cart", Number: 1, Role: "copy"}, "a=outdated")
	w.Claim(function, &perigee.Primary{Node: "fra-1", Number: 1, Standby: "ams-1"})
	w.cutOff("fra-1", true)
	w.runNode(w.node["ams-1"])
	w.want("ams-1", "GET", key, "", 503, "", "Cache-Control", "max-stale")
	if err := w.node["ams-1"].groups.Promote(t.Context(), group.KeyNamed(function), false); err == nil || !strings.Contains(err.Error(), "--force") {
		t.Errorf("promote: %v", err)
	}
	w.must(w.node["ams-1"].groups.Promote(t.Context(), group.KeyNamed(function), true))
	w.want("ams-1", "GET", key, "", 200, "outdated")
}

// Releases before 0.11 marked the buckets that they converted as asynchronous.
func TestConvertedBucketsReplicateSynchronouslyWithoutTheKey(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "par-1")
	groups := w.service("fra-1").groups
	st := must(groups.Open())
	db := must(st.Replicas.Stage())
	w.must(db.Update(store.NoSync, func(tx *store.Tx) error {
		tx.SetSettings(store.Settings{Async: true})
		return nil
	}))
	w.must(groups.CreateGroup(st, group.Main(function), 2, db))
	w.run()

	w.until("a primary", func() bool { return len(w.View().Desired.Primaries[function]) > 0 })
	w.settled(perigee.GuaranteeMajority)
	w.want("ams-1", "PUT", key, "acknowledged", 204, "")
	if !groups.ReplicaOf(w.View(), function).Status().Settings.Async {
		t.Fatal("the database does not have the mark")
	}

	w.cutOff("fra-1", true)
	w.until("the write to survive the loss of its primary", func() bool { return w.primaryClaim().Node != "fra-1" })
	w.want("ams-1", "GET", key, "", 200, "acknowledged")
}
