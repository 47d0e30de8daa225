package peerlink

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// echoing counts the requests that it starts, and responds with their body. The path /busy accepts after five seconds,
// and /refuse does not accept.
func echoing(ran *atomic.Int32) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/busy":
			time.Sleep(5 * time.Second)
		case "/refuse":
			time.Sleep(time.Second)
			w.(Responder).Refuse(perigee.RefusedOverloaded, perigee.Load{}, "")
			return
		}
		if w.(Responder).Accept(perigee.Load{}); r.Context().Err() == nil {
			ran.Add(1)
			b, _ := io.ReadAll(r.Body)
			_, _ = w.Write(b)
		}
	}
}

// lateReader delivers its data after a delay, and counts it.
type lateReader struct {
	io.Reader
	delay time.Duration
	read  *atomic.Int64
}

func (r *lateReader) Read(p []byte) (int, error) {
	time.Sleep(r.delay)
	r.delay = 0
	n, err := r.Reader.Read(p)
	r.read.Add(int64(n))
	return n, err
}

type repeatableBody struct {
	io.ReadCloser
	bytes int64
}

func (b repeatableBody) RepeatableBytes() int64 { return b.bytes }

// post describes a request to node b.
type post struct {
	method, path, body string
	delay              time.Duration // of the body after the head
	chunked            bool
	repeatable         int64 // if set, the result of the body's RepeatableBytes
	read               atomic.Int64
}

func (p *post) send(t *testing.T, a *Link) (perigee.RefuseCode, time.Duration) {
	t.Helper()
	r := request(t, cmp.Or(p.method, "POST"), "http://f"+p.path, p.body)
	if r.Body = http.NoBody; p.body != "" {
		r.GetBody = func() (io.ReadCloser, error) {
			return io.NopCloser(&lateReader{strings.NewReader(p.body), p.delay, &p.read}), nil
		}
		r.Body, _ = r.GetBody()
		if p.repeatable > 0 {
			r.Body = repeatableBody{r.Body, p.repeatable}
		}
	}
	if p.chunked {
		r.ContentLength = -1
	}
	began := time.Now()
	resp, err := a.RoundTripHop("b", r)
	if he := (*perigee.HopError)(nil); errors.As(err, &he) {
		return he.Code, time.Since(began)
	} else if err != nil {
		t.Fatal(err)
	}
	if got := readBody(t, resp); got != p.body {
		t.Errorf("the worker received %d bytes of %d", len(got), len(p.body))
	}
	return "", time.Since(began)
}

// expect sends the request and checks its outcome, and its duration unless want is 0.
func (p *post) expect(t *testing.T, a *Link, code perigee.RefuseCode, want time.Duration) {
	t.Helper()
	if got, took := p.send(t, a); got != code || (want > 0 && (took < want || took > want+10*time.Millisecond)) {
		t.Errorf("got %q after %v, want %q after %v", got, took, code, want)
	}
}

// connected runs a test in a world whose nodes are connected, and checks how often the handler started.
func connected(t *testing.T, wantRuns int32, test func(t *testing.T, w *lossyWorld, a, b *Link)) {
	synctest.Test(t, func(t *testing.T) {
		var ran atomic.Int32
		w := &lossyWorld{world: newWorld(t)}
		w.net.Router = w
		a, b := w.pair(t, echoing(&ran))
		settleRTT(t, a)
		time.Sleep(time.Second)
		ran.Store(0)
		test(t, w, a, b)
		if time.Sleep(10 * time.Second); ran.Load() != wantRuns {
			t.Errorf("the handler started %d times, want %d", ran.Load(), wantRuns)
		}
	})
}

func TestRequestWithSmallBodyTakesOneRoundTrip(t *testing.T) {
	connected(t, 4, func(t *testing.T, _ *lossyWorld, a, _ *Link) {
		(&post{body: "{}"}).expect(t, a, "", 2*oneWay)
		(&post{body: "{}", chunked: true}).expect(t, a, "", 2*oneWay)
		(&post{body: "{}", delay: oneWay}).expect(t, a, "", 3*oneWay)
		(&post{body: "{}", delay: time.Second}).expect(t, a, "", time.Second+2*oneWay)
	})
}

func TestRefusedRequestReadsNoMoreBodyThanCanBeResent(t *testing.T) {
	connected(t, 1, func(t *testing.T, _ *lossyWorld, a, _ *Link) {
		long := strings.Repeat("x", 3*maxEarlyBodyBytes)
		(&post{body: long, chunked: true}).expect(t, a, "", 0)
		chunked, declared := &post{path: "/refuse", body: long, chunked: true}, &post{path: "/refuse", body: long}
		chunked.expect(t, a, perigee.RefusedOverloaded, 0)
		declared.expect(t, a, perigee.RefusedUnreachable, 300*time.Millisecond)
		if chunked.read.Load() != maxEarlyBodyBytes || declared.read.Load() != 0 {
			t.Errorf("read %d bytes of a chunked body and %d of a large one", chunked.read.Load(), declared.read.Load())
		}
	})
}

func TestLargerBodyIsSentEarlyAsFarAsItCanBeRepeated(t *testing.T) {
	connected(t, 2, func(t *testing.T, _ *lossyWorld, a, _ *Link) {
		const limit = 100 << 10
		body := strings.Repeat("x", 1<<20)
		declared := &post{path: "/refuse", body: body[:limit], repeatable: limit}
		chunked := &post{path: "/refuse", body: body, repeatable: limit, chunked: true}
		for _, p := range []*post{declared, chunked} {
			(&post{body: "{}"}).expect(t, a, "", 0) // ends the doubt after a late refusal
			p.expect(t, a, perigee.RefusedOverloaded, 0)
			if p.read.Load() != limit {
				t.Errorf("chunked %v: read %d bytes before the refusal, want %d", p.chunked, p.read.Load(), limit)
			}
		}
	})
}

func TestPostWaitsForBusyWorkerInsteadOfFailingOver(t *testing.T) {
	for _, body := range []string{"{}", ""} {
		connected(t, 3, func(t *testing.T, _ *lossyWorld, a, _ *Link) {
			(&post{path: "/busy", body: body}).expect(t, a, "", 5*time.Second+2*oneWay)
			(&post{path: "/busy", body: body}).expect(t, a, perigee.RefusedUnreachable, 300*time.Millisecond) // in doubt
			(&post{body: body}).expect(t, a, "", 4*oneWay)                                                    // ends the doubt
			(&post{body: body}).expect(t, a, "", 2*oneWay)
		})
	}
}

func TestIdempotentRequestWaitsForBusyWorker(t *testing.T) {
	connected(t, 3, func(t *testing.T, _ *lossyWorld, a, _ *Link) {
		(&post{method: "PUT", path: "/busy", body: "{}"}).expect(t, a, "", 5*time.Second+2*oneWay)
		(&post{method: "GET", path: "/busy"}).expect(t, a, "", 5*time.Second+2*oneWay)
		(&post{method: "GET"}).expect(t, a, "", 2*oneWay)
	})
}

func TestUnansweredPostIsNotReportedAsSafeToRetry(t *testing.T) {
	connected(t, 1, func(t *testing.T, w *lossyWorld, a, _ *Link) {
		w.deaf.Store(true)
		go (&post{body: "{}"}).expect(t, a, perigee.RefusedSilent, 0)
		time.Sleep(301 * time.Millisecond)
		(&post{body: "{}"}).expect(t, a, perigee.RefusedUnreachable, 0)
		time.Sleep(a.cfg.IdleTimeout) // ends the first request
	})
}

func TestPostCanFailOverIfItsBodyWasNotSent(t *testing.T) {
	connected(t, 0, func(t *testing.T, w *lossyWorld, a, _ *Link) {
		w.deaf.Store(true)
		(&post{body: "{}", delay: 400 * time.Millisecond}).expect(t, a, perigee.RefusedUnreachable, 300*time.Millisecond)
	})
}

func TestPostSentWhileConnectionClosesGetsExplicitRefusal(t *testing.T) {
	t.Run("idle connection", func(t *testing.T) {
		connected(t, 1, func(t *testing.T, _ *lossyWorld, a, b *Link) {
			b.Disconnect("a")
			(&post{body: "{}"}).expect(t, a, "", 0)
		})
	})
	t.Run("shutdown", func(t *testing.T) {
		connected(t, 0, func(t *testing.T, _ *lossyWorld, a, b *Link) {
			b.conns.connsToNode("a")[0].close(closeCodeShutdown, "the node is stopping")
			(&post{body: "{}"}).expect(t, a, perigee.RefusedDraining, oneWay)
		})
	})
	t.Run("after the start", func(t *testing.T) {
		connected(t, 0, func(t *testing.T, _ *lossyWorld, a, b *Link) {
			time.AfterFunc(2*oneWay, func() { b.conns.connsToNode("a")[0].close(closeCodeRefused, "revoked") })
			(&post{path: "/busy", body: "{}"}).expect(t, a, perigee.RefusedSilent, 3*oneWay)
		})
	})
}
