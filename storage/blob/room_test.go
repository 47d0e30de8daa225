package blob_test

import (
	"errors"
	"io"
	"math"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

const mib = 1 << 20

// roomWorld is a world in fake time whose disks have a chosen room. Its primary is fra.
type roomWorld struct {
	*world
	rooms     sync.Map     // by node: an int64; there is no limit without one
	snapshots atomic.Int64 // the number of snapshots that were sent to ams
}

func inRoomWorld(t *testing.T, test func(*testing.T, *roomWorld)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // goroutines may still wait for timers
		m := perigee.Manifest{Name: "shop", Blobs: map[string]perigee.BlobStore{"files": {}}}
		w := &roomWorld{world: &world{Cluster: storagetest.New(t, m, "fra"), t: t, function: m.Name}}
		w.Delay = func(_, _ perigee.NodeID) time.Duration { return time.Millisecond }
		w.Send = func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			if r.URL.Host == "ams" && strings.HasPrefix(r.URL.Path, "/state/raft/snapshot/") {
				w.snapshots.Add(1)
			}
			return next.RoundTrip(r)
		}
		w.Configure = func(c *group.Config) {
			c.Room = func() int64 {
				room, _ := w.rooms.LoadOrStore(c.Self.ID, int64(math.MaxInt64))
				return room.(int64)
			}
		}

		w.start("fra")
		w.must(w.node("fra").state.Groups.Found(t.Context(), m.Name))
		test(t, w)
	})
}

func (w *roomWorld) setRoom(id perigee.NodeID, bytes int64) { w.rooms.Store(id, bytes) }

func (w *roomWorld) join(ids ...perigee.NodeID) {
	for _, id := range ids {
		w.AddNodes(w.View().Observed.Nodes["fra"].Manifests, id)
		w.start(id)
	}
}

func (w *roomWorld) put(key string, size int) error {
	_, err := w.store("fra").Put(w.t.Context(), key, strings.NewReader(noise(1, size)), int64(size), blob.PutOptions{})
	return err
}

func (w *roomWorld) groups(id perigee.NodeID) *group.Service { return w.node(id).state.Groups }

func (w *roomWorld) missingCopies() []group.NoRoom {
	return w.groups("fra").Report("shop").Replica("shop").NoRoom
}

// bytesOn returns the size of a node's copy.
func (w *roomWorld) bytesOn(id perigee.NodeID) int64 {
	g := w.groups(id).ReplicaOf(w.View(), "shop")
	if g == nil {
		return 0
	}
	summary, err := g.Summary()
	if err != nil { // the copy is being replaced
		return 0
	}
	return summary.Size
}

func TestCopyThatDoesNotFitIsReportedAndNotSent(t *testing.T) {
	inRoomWorld(t, func(t *testing.T, w *roomWorld) {
		w.must(w.put("a", 5*mib))
		w.setRoom("ams", 3*mib)
		w.join("ams")

		poll.Until(t, "the copy is reported", func() bool { return len(w.missingCopies()) == 1 })
		time.Sleep(time.Minute)
		if lack := w.missingCopies(); len(lack) != 1 || lack[0].Node != "ams" || lack[0].Room != 3*mib || lack[0].Need < 5*mib {
			t.Errorf("the report has %+v", lack)
		}
		if err := w.groups("fra").Move(t.Context(), group.Main("shop"), "ams"); err == nil || !strings.Contains(err.Error(), "ams has room for 3 MiB") {
			t.Errorf("a move to that node: %v", err)
		}
		if sent := w.snapshots.Load(); sent > 0 {
			t.Errorf("%d snapshots were sent", sent)
		}

		w.setRoom("ams", 100*mib)
		time.Sleep(time.Minute)
		if w.bytesOn("ams") != 5*mib || len(w.missingCopies()) > 0 || w.snapshots.Load() != 1 {
			t.Errorf("with room, ams has %d bytes after %d snapshots, and the report has %+v", w.bytesOn("ams"), w.snapshots.Load(), w.missingCopies())
		}
	})
}

func TestCopyThatDoesNotFitGoesToAMoreDistantNode(t *testing.T) {
	inRoomWorld(t, func(t *testing.T, w *roomWorld) {
		w.must(w.put("a", 5*mib))
		w.setRoom("ams", 3*mib)
		w.join("ams", "par", "mad")

		time.Sleep(time.Minute)
		w.AwaitMajority("shop")
		if w.bytesOn("mad") != 5*mib || w.snapshots.Load() > 0 || len(w.missingCopies()) > 0 {
			t.Errorf("mad has %d bytes, ams got %d snapshots, and the report has %+v", w.bytesOn("mad"), w.snapshots.Load(), w.missingCopies())
		}
	})
}

func TestUploadNeedsRoomOnThePrimaryAndAMajority(t *testing.T) {
	inRoomWorld(t, func(t *testing.T, w *roomWorld) {
		w.join("ams", "par")
		w.AwaitMajority("shop")
		refused := func(want string) {
			t.Helper()
			err := w.put("a", 6*mib)
			if err == nil || blob.ErrorOf(err).Status != http.StatusInsufficientStorage || !strings.Contains(err.Error(), "6 MiB, but the disk of "+want) || w.bytesOn("fra") > 0 {
				t.Errorf("the upload left %d bytes, with the error %v", w.bytesOn("fra"), err)
			}
		}

		w.setRoom("fra", 2*mib)
		refused("fra has room for 2 MiB")
		w.setRoom("fra", 100*mib)
		w.setRoom("ams", mib)
		w.setRoom("par", mib)
		refused("")

		w.setRoom("par", 100*mib)
		w.must(w.put("a", 6*mib))
		time.Sleep(time.Minute)
		if w.bytesOn("ams") > 0 || len(w.missingCopies()) != 1 {
			t.Errorf("the short disk has %d bytes, and the report has %+v", w.bytesOn("ams"), w.missingCopies())
		}

		w.setRoom("ams", 100*mib)
		time.Sleep(time.Minute)
		if w.bytesOn("ams") != 6*mib {
			t.Errorf("with room, ams has %d bytes", w.bytesOn("ams"))
		}
	})
}

func TestDeletedBlobsCountAsRoomForAnUpload(t *testing.T) {
	inRoomWorld(t, func(t *testing.T, w *roomWorld) {
		w.must(w.put("a", 5*mib))
		w.must(w.put("a", 1))

		w.setRoom("fra", 2*mib)
		if err := w.put("b", 20*mib); err == nil || blob.ErrorOf(err).Status != http.StatusInsufficientStorage {
			t.Errorf("an upload that is larger than the room and the replaced blob: %v", err)
		}
		w.must(w.put("b", 6*mib))
	})
}

func TestReplicaResumesOnceTheUploadThatPausedItHasFailed(t *testing.T) {
	inRoomWorld(t, func(t *testing.T, w *roomWorld) {
		w.join("ams", "par")
		w.AwaitMajority("shop")
		w.must(w.put("a", 5*mib))
		w.setRoom("ams", 8*mib) // less than a second copy needs

		body, client := io.Pipe()
		go w.store("fra").Put(t.Context(), "large", body, 100*mib, blob.PutOptions{})
		_, err := io.WriteString(client, noise(2, 2*chunk))
		w.must(err)
		time.Sleep(40 * time.Second)
		if len(w.missingCopies()) != 1 {
			t.Errorf("during the upload, the report has %+v", w.missingCopies())
		}

		client.CloseWithError(errors.New("the client has left"))
		w.must(w.put("b", 1))
		time.Sleep(time.Minute)
		if len(w.missingCopies()) > 0 || w.bytesOn("ams") != w.bytesOn("fra") {
			t.Errorf("ams has %d of %d bytes, and the report has %+v", w.bytesOn("ams"), w.bytesOn("fra"), w.missingCopies())
		}
	})
}

func TestShortDiskDropsOnlyAbandonedUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newShortWorld(t, chunk)
		files := w.store("fra")
		id, err := files.CreateUpload(t.Context(), "parts", blob.Metadata{})
		w.must(err)
		_, err = files.PutPart(t.Context(), "parts", id, 1, strings.NewReader(noise(1, chunk)), chunk)
		w.must(err)

		body, client := io.Pipe()
		defer client.CloseWithError(errors.New("the client has left"))
		go files.Put(t.Context(), "stalled", body, 10*chunk, blob.PutOptions{})
		_, err = io.WriteString(client, noise(2, 2*chunk))
		w.must(err)

		// The multipart upload stays.
		for _, step := range []struct {
			wait    time.Duration
			pending int64
		}{{time.Minute, 3 * chunk}, {5 * time.Minute, chunk}} {
			time.Sleep(step.wait)
			w.must(w.node("fra").FreeSpace(t.Context()))
			if s := w.counters(); s.Pending != step.pending || s.Garbage != 0 {
				t.Errorf("after another %v, %d bytes are pending and %d are garbage, want %d and 0", step.wait, s.Pending, s.Garbage, step.pending)
			}
		}
	})
}

func TestIdleMultipartUploadCanBeAborted(t *testing.T) {
	inRoomWorld(t, func(t *testing.T, w *roomWorld) {
		id, err := w.store("fra").CreateUpload(t.Context(), "parts", blob.Metadata{})
		w.must(err)

		g := w.groups("fra").ReplicaOf(w.View(), "shop")
		var aborts []store.Op
		w.must(g.View(func(tx *store.Tx) error {
			aborts = tx.IdleUploads(tx.BlobStore("files"), time.Now(), time.Now())
			return nil
		}))
		w.must(group.Propose(t.Context(), g, aborts...))
		if _, err := w.store("fra").Parts(t.Context(), "parts", id); !errors.Is(err, blob.ErrNoSuchUpload) {
			t.Errorf("the upload is still there: %v", err)
		}
	})
}
