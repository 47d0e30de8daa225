package blob_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

// countedBody counts the bytes that are read from a response.
type countedBody struct {
	io.Reader
	io.Closer
	count *atomic.Int64
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	b.count.Add(int64(n))
	return n, err
}

func TestUploadStoresEachChunkOnceHoweverItsStreamEnds(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra", "ams")
	g, data := guest{t, w, "ams"}, noise(1, 12*chunk+5)
	var confirmed atomic.Int64
	for key, limit := range map[string]int64{"/whole": 100, "/cut": 2, "/unconfirmed": 0, "/old-primary": -1} {
		w.sendChunks.Store(new(func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			if limit < 0 {
				return group.Respond(r, http.StatusNotFound, http.Header{}, nil), nil
			}
			resp, err := next.RoundTrip(r)
			if err == nil {
				resp.Body = countedBody{io.LimitReader(resp.Body, limit), resp.Body, &confirmed}
			}
			return resp, err
		}))
		g.want("PUT", key, data, 200, md5Of(data))
		g.want("GET", key, "", 200, data)
	}
	if c := w.counters(); c.Objects != 4 || c.Bytes != 4*int64(len(data)) || c.Pending+c.Garbage != 0 || confirmed.Load() == 0 {
		t.Errorf("streams confirmed %d chunks, and the store has %+v", confirmed.Load(), c)
	}
}

func TestStreamedUploadThatFailsLeavesNoObject(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{Size: 12 * chunk}, nil, "fra", "ams")
	g, data := guest{t, w, "ams"}, noise(1, 16*chunk)
	if resp := g.send("PUT", "/a", unsized(data)); resp.StatusCode != http.StatusInsufficientStorage {
		t.Errorf("an upload beyond the store's size: %s", resp.Status)
	}
	if resp := g.send("PUT", "/a", io.MultiReader(strings.NewReader(data[:10*chunk]), iotest.ErrReader(io.ErrClosedPipe))); resp.StatusCode == http.StatusOK {
		t.Error("an upload whose client left has succeeded")
	}
	g.want("GET", "/a", "", 404, "")
}

func TestStreamSendsNothingToAPrimaryThatANewRuleExcludes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra", "ams")
	var sent atomic.Int64
	w.sendChunks.Store(new(func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
		r.Body = countedBody{r.Body, r.Body, &sent}
		return next.RoundTrip(r)
	}))
	exclude := readerFunc(func() error {
		w.deploy(w.revised(func(m *perigee.Manifest) { m.Placement.Residency = []string{"ams"} }))
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	leave := readerFunc(func() error { cancel(); return io.ErrClosedPipe })
	body := io.MultiReader(unsized(noise(1, 2*chunk)), exclude, unsized(noise(2, 2*chunk)), leave)
	_, err := w.store("ams").Put(ctx, "a", body, 16*chunk, blob.PutOptions{})
	if err == nil || sent.Load() >= 2*chunk { // the first chunk is a call
		t.Errorf("the stream has carried %d bytes, want one chunk (%v)", sent.Load(), err)
	}
}

func TestStreamEndsWithItsUploadAndNotAtAFixedDeadline(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra", "ams")
	streams := make(chan context.Context, 1)
	w.sendChunks.Store(new(func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
		streams <- r.Context()
		return next.RoundTrip(r)
	}))
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	_, err := w.store("ams").Put(ctx, "a", unsized(noise(1, 9*chunk)), 9*chunk, blob.PutOptions{})
	w.must(err)
	poll.Until(t, "a stream was opened", func() bool { return len(streams) > 0 })
	stream := <-streams
	if deadline, ok := stream.Deadline(); ok {
		t.Errorf("the stream would end at %v", deadline)
	}
	poll.Until(t, "the stream ends", func() bool { return stream.Err() != nil })
}
