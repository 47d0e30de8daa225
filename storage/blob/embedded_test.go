package blob_test

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestTransfersSurviveTheLossOfThePrimary(t *testing.T) {
	need.Long(t) // under the race detector, repeated chunks can miss their deadline
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra", "ams", "par", "mad", "wdc")
	w.AwaitMajority(w.function)
	var outsider perigee.NodeID // it has no replica to read from
	for _, id := range []perigee.NodeID{"ams", "par", "mad"} {
		if w.node(id).state.Groups.ReplicaOf(w.View(), w.function) == nil {
			outsider = id
		}
	}
	g, data := guest{t, w, outsider}, noise(1, 14*chunk)
	var calls atomic.Int32
	w.loseResponse.Store(new(func(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, "/blobs/") && calls.Add(1)%3 == 0 }))
	g.want("PUT", "/first", data, 200, md5Of(data), "If-None-Match", "*")
	download := g.send("GET", "/first", nil)
	defer download.Body.Close()

	failover := readerFunc(func() error { w.Stop("fra"); return nil })
	if resp := g.send("PUT", "/second", io.MultiReader(unsized(data[:10*chunk]), failover, unsized(data[10*chunk:]))); resp.StatusCode != 200 {
		text, _ := io.ReadAll(resp.Body)
		t.Errorf("the upload: %s: %s", resp.Status, text)
	}
	if got, err := io.ReadAll(download.Body); err != nil || string(got) != data {
		t.Errorf("the download: %d bytes, %v", len(got), err)
	}
	g.want("GET", "/second", "", 200, data)
	poll.Until(t, "the new primary's record", func() bool { return w.primary() != "fra" })
	if c := w.counters(); c.Objects != 2 || c.Bytes != 2*int64(len(data)) || c.Pending+c.Garbage != 0 {
		t.Errorf("repeated calls were applied twice: %+v", c)
	}
	guest{t, w, "wdc"}.want("GET", "/first", "", 503, "may not handle")
}

func TestDownloadResumesAStreamThatIsCutOff(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra", "ams", "par", "mad")
	w.AwaitMajority(w.function)
	g, data := guest{t, w, "fra"}, noise(1, 9*chunk+5)
	g.want("PUT", "/a", data, 200, "")
	for _, id := range []perigee.NodeID{"ams", "par", "mad"} {
		if w.node(id).state.Groups.ReplicaOf(w.View(), w.function) == nil {
			g.node = id
		}
	}
	for _, limit := range []int64{0, 5 * chunk, 3 * chunk} {
		w.cutResponses.Store(limit)
		g.want("GET", "/a", "", 200, data)
		g.want("GET", "/a", "", 206, data[100:7*chunk], "Range", fmt.Sprint("bytes=100-", 7*chunk-1))
	}
	w.cutResponses.Store(chunk + chunk/2) // no part arrives whole
	resp := g.send("GET", "/a", nil)
	defer resp.Body.Close()
	if got, err := io.ReadAll(resp.Body); err == nil {
		t.Errorf("a download that cannot proceed has %d bytes and no error", len(got))
	}
}

func TestStalledClientsHoldUpNobody(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra")
	g, data := guest{t, w, "fra"}, noise(1, 5*chunk+1)
	var stalled, uploads sync.WaitGroup
	resume := make(chan struct{})
	for range 10 { // more than a function's chunks in flight
		stalled.Add(1)
		stall := readerFunc(func() error { stalled.Done(); <-resume; return nil })
		uploads.Go(func() { g.send("PUT", "/slow", io.MultiReader(unsized(data), stall)) })
	}
	stalled.Wait()
	g.want("GET", "/slow", "", 404, "")

	// A slow machine may still be storing the chunks from before the stall, and refuses new uploads until it has caught up.
	poll.Until(t, "an upload beside the stalled ones", func() bool {
		resp := g.send("PUT", "/fast", strings.NewReader(data))
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		isBacklogged := resp.StatusCode == 503 && bytes.Contains(text, []byte("receive writes faster than their replicas store them"))
		if err != nil || (resp.StatusCode != 200 && !isBacklogged) {
			t.Errorf("PUT /fast: %d %.200q, %v; want 200, or a refusal because of the backlog", resp.StatusCode, text, err)
		}
		return !isBacklogged
	})

	close(resume)
	uploads.Wait()
	g.want("GET", "/slow", "", 200, data)
}

func TestDownloadHasOneVersionOrFails(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra")
	g, old := guest{t, w, "fra"}, noise(1, 6*chunk)
	g.want("PUT", "/a", old, 200, "")
	early, late := g.send("GET", "/a", nil), g.send("GET", "/a", nil)
	g.want("PUT", "/a", noise(2, 6*chunk), 200, "")
	if got, err := io.ReadAll(early.Body); err != nil || string(got) != old {
		t.Errorf("a download of a replaced object: %d bytes, %v", len(got), err)
	}

	w.DiskFull.Store(true) // which ends the wait for downloads
	g.want("PUT", "/b", "x", 507, "no room")
	g.want("DELETE", "/a", "", 204, "")
	poll.Until(t, "the space to be freed", func() bool { return w.counters().Garbage == 0 })
	if got, err := io.ReadAll(late.Body); err == nil || !strings.HasPrefix(old, string(got)) {
		t.Errorf("a download of deleted data: %d bytes, %v", len(got), err)
	}
}

func TestFullStoreRefusesUploadsEarly(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{Size: 4 * chunk}, nil, "fra")
	g := guest{t, w, "fra"}
	body := strings.NewReader(noise(1, 5*chunk))
	if resp := g.send("PUT", "/a", body); resp.StatusCode != 507 || body.Len() != 4*chunk {
		t.Errorf("%s with %d bytes unread", resp.Status, body.Len())
	}
	if resp := g.send("PUT", "/a", unsized(noise(1, 9*chunk))); resp.StatusCode != 507 {
		t.Errorf("without a length: %s", resp.Status)
	}
	for range 3 { // a full store accepts replacements, and their garbage does not pile up
		g.want("PUT", "/a", noise(1, 4*chunk), 200, "")
	}
	g.want("PUT", "/b", "x", 507, "blob.files.size")
	poll.Until(t, "a sweep", func() bool { return w.counters().Garbage <= 4*chunk })
	g.want("DELETE", "/a", "", 204, "")
	g.want("PUT", "/b", "x", 200, "")
}

func TestStoreIsRetiredRestoredAndErased(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra")
	g, declared := guest{t, w, "fra"}, w.revised(func(*perigee.Manifest) {})
	removed := w.revised(func(m *perigee.Manifest) { m.Blobs = nil })
	g.want("PUT", "/a", strings.Repeat("customer-data", chunk/4), 200, "")
	w.EndPreviewByWrongClock(w.function)
	w.deploy(removed)
	poll.Until(t, "the store to be retired", func() bool { return !w.counters().Removed.IsZero() })
	g.want("GET", "/a", "", 400, "[blob.files]")
	if _, err := w.store("fra").Head(t.Context(), "a"); err != nil {
		t.Errorf("an operator cannot read a retired store: %v", err)
	}
	if _, err := w.node("fra").Open(w.function, "typo", nil).List(t.Context(), blob.ListOptions{}); err == nil {
		t.Error("an undeclared store looks empty")
	}
	w.deploy(declared)
	poll.Until(t, "the store to be restored", func() bool { return w.counters().Removed.IsZero() })
	g.want("GET", "/a", "", 200, "customer-data")

	w.deploy(removed)
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.EndedPreviews = map[string]time.Time{w.function: time.Now().Add(time.Second)}
	})
	poll.Within(t, 2*time.Minute, "the data to be erased", func() (erased bool) {
		erased = true
		_ = filepath.WalkDir(w.Dir, func(path string, _ fs.DirEntry, _ error) error {
			data, _ := os.ReadFile(path)
			erased = erased && !bytes.Contains(data, []byte("customer-data"))
			return nil
		})
		time.Sleep(200 * time.Millisecond) // reading the files is expensive
		return erased
	})
}

func TestSmallBlobTakesOneCall(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra", "ams", "par")
	w.AwaitMajority(w.function)
	g := guest{t, w, "ams"}
	g.want("PUT", "/a", noise(1, 2*chunk), 412, "", "If-Match", `"none"`)
	var ids sync.Map // a repeated call keeps its ID
	w.loseResponse.Store(new(func(r *http.Request) bool {
		if strings.HasPrefix(r.URL.Path, "/blobs/") && r.ContentLength >= chunk {
			ids.Store(r.Header.Get(group.HeaderRequestID), true)
		}
		return false
	}))
	expectCalls := func(size, want int) {
		t.Helper()
		data := noise(byte(size), size)
		for _, body := range []io.Reader{strings.NewReader(data), unsized(data)} {
			ids.Clear()
			resp, calls := g.send("PUT", "/a", body), 0
			for range ids.Range {
				calls++
			}
			if text, _ := io.ReadAll(resp.Body); calls != want || !strings.Contains(string(text), md5Of(data)) {
				t.Errorf("%d bytes took %d calls with a full chunk, want %d: %s", size, calls, want, text)
			}
			g.want("GET", "/a", "", 200, data)
		}
	}
	expectCalls(2*chunk+1, 1)
	expectCalls(4*chunk, 1)
	expectCalls(4*chunk+1, 4)
	g.want("PUT", "/a", noise(1, 2*chunk), 412, "", "If-None-Match", "*")
	if c := w.counters(); c.Objects != 1 || c.Pending != 0 {
		t.Errorf("after a refused upload: %+v", c)
	}
}
