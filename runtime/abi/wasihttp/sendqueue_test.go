package wasihttp

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fanOutGuest has a slow origin that answers with the request's path and padding.
type fanOutGuest struct {
	*taskGuest
	padding    string
	open, sent atomic.Int32
}

type countedBody struct {
	io.Reader
	open *atomic.Int32
}

func (b countedBody) Close() error { b.open.Add(-1); return nil }

const originDelay = 2 * maxQueueStall

func testFanOut(t *testing.T, padding int, run func(*testing.T, *fanOutGuest)) {
	synctest.Test(t, func(t *testing.T) {
		g := &fanOutGuest{padding: strings.Repeat("x", padding)}
		g.taskGuest = newTaskGuest(t, nil, g)
		run(t, g)
	})
}

func (g *fanOutGuest) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Host, ".internal") {
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
	}

	g.sent.Add(1)
	if n := g.open.Add(1); n > maxOpenRequests {
		g.t.Errorf("%d requests are open", n)
	}
	if r.Body != nil {
		_, _ = io.Copy(io.Discard, r.Body)
	}
	time.Sleep(originDelay)
	body := io.MultiReader(strings.NewReader(r.URL.Path), strings.NewReader(g.padding))
	return &http.Response{StatusCode: http.StatusOK, Body: countedBody{body, &g.open}}, nil
}

func (g *fanOutGuest) newRequest(i int) *outgoingRequest {
	return &outgoingRequest{header: g.immutableFields(nil), method: http.MethodPost, authority: "a.example", path: "/" + strconv.Itoa(i)}
}

// sendAll starts requests as a guest of WASI 0.2 does.
func (g *fanOutGuest) sendAll(n int, withBody bool) (futures []*futureResponse) {
	for i := range n {
		r := g.newRequest(i)
		if withBody {
			r.openBody(g.Call)
		}
		f, err := g.sendOutgoingRequest(r, requestOptions{firstByteTimeout: originDelay + time.Second})
		if err != nil {
			g.t.Fatal(err)
		}
		futures = append(futures, f)
	}
	return futures
}

func (g *fanOutGuest) awaitResponse(f *futureResponse) (*incomingResponse, error) {
	g.waitUntilReady(f.ready)
	return f.result(g.Call)
}

func (g *fanOutGuest) expectBodies(futures []*futureResponse) {
	for i, f := range futures {
		resp, err := g.awaitResponse(f)
		if err != nil {
			g.t.Fatalf("request %d: %v", i, err)
		}

		var body, chunk []byte
		stream := g.addResource(resp.openBody(g.Call).source)
		for err == nil {
			chunk, err = g.readFromStream(stream, maxChunkBytes, true)
			body = append(body, chunk...)
		}
		if err != io.EOF || string(body) != "/"+strconv.Itoa(i)+g.padding {
			g.t.Fatalf("response %d has %d bytes: %v", i, len(body), err)
		}
	}
}

func TestGuestAwaitsAllResponsesBeforeReadingAny(t *testing.T) {
	testFanOut(t, 10, func(t *testing.T, g *fanOutGuest) {
		var calls []uint64
		for i := range 100 {
			r := g.newRequest(i)
			r.content = g.takeContent([]uint64{0, 0, g.okFuture()})
			calls = append(calls, g.call("[async]send", g.addResource(r), resultAt)>>4)
		}
		g.expect(subtaskCanceled, "subtask.cancel", calls[99])

		var responses []uint64
		for _, call := range calls[:99] {
			g.expectEvent(event{subtask, call, subtaskReturned}, call)
			g.expectMemory(resultAt, "\x00")
			responses = append(responses, g.getUint32(resultAt+8))
		}
		for i, response := range responses {
			stream, _ := g.pair("[static]response.consume-body", response, g.okFuture())
			g.expectStream(stream, "/"+strconv.Itoa(i)+g.padding)
		}
		if n := g.sent.Load(); n != 99 {
			t.Errorf("%d requests were sent, want all but the canceled one", n)
		}
	})
}

func TestQueueAdvancesAsLargeResponsesAreRead(t *testing.T) {
	testFanOut(t, 100_000, func(_ *testing.T, g *fanOutGuest) { g.expectBodies(g.sendAll(40, false)) })
}

func TestQueuedRequestFailsIfOnlyTheGuestCanFreeAPlace(t *testing.T) {
	for name, c := range map[string]struct {
		padding           int
		noMemory, uploads bool
	}{
		"large responses":    {padding: 100_000},
		"no memory":          {noMemory: true},
		"unfinished uploads": {uploads: true},
	} {
		testFanOut(t, c.padding, func(t *testing.T, g *fanOutGuest) {
			g.Take = func(int64) bool { return !c.noMemory }
			futures, start := g.sendAll(maxOpenRequests+1, c.uploads), time.Now()

			_, err := g.awaitResponse(futures[maxOpenRequests])
			if !errors.Is(err, errQueueStalled) || time.Since(start) > originDelay+maxQueueStall {
				t.Errorf("%s: %v after %v", name, err, time.Since(start))
			}
			if !c.uploads {
				g.expectBodies(futures[:maxOpenRequests])
			}
		})
	}
}

func TestStorageCallPassesAFullQueue(t *testing.T) {
	testFanOut(t, 0, func(t *testing.T, g *fanOutGuest) {
		futures := g.sendAll(20, false)
		if _, err := g.storeRoundTrip(bucketName("default").keyRequest(http.MethodGet, "key", nil)); err != nil {
			t.Error(err)
		}
		g.expectBodies(futures)
	})
}

func TestRequestsOfAnEngineDoNotWait(t *testing.T) {
	testFanOut(t, 0, func(t *testing.T, g *fanOutGuest) {
		g.config.Standalone, g.config.Outbound.Limits.Open = false, maxOpenRequests
		g.sendAll(maxOpenRequests, false)
		if _, err := g.sendOutgoingRequest(g.newRequest(0), requestOptions{}); httpErrorOf(err) != httpErrConnectionLimit {
			t.Error(err)
		}
	})
}

func TestWaitingRequestBeyondTheTotalLimitFails(t *testing.T) {
	testFanOut(t, 0, func(t *testing.T, g *fanOutGuest) {
		g.config.Outbound.Limits.Total = maxOpenRequests
		futures := g.sendAll(maxOpenRequests+1, false)
		g.expectBodies(futures[:maxOpenRequests])

		last := futures[maxOpenRequests]
		g.waitUntilReady(last.ready)
		if _, err := last.result(g.Call); httpErrorOf(err) != httpErrConnectionLimit {
			t.Error(err)
		}
	})
}
