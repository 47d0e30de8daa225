package peerlink

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
)

const photoBytes = 300_000

func servesTransfers(c *Config) {
	c.Hops = transfers(new(atomic.Int64))
	c.Control = c.Hops
}

// countStripes returns the stripes on which a node sends, and their unread pieces.
func countStripes(l *Link) (stripes int, pieces int64) {
	l.outStripes.mu.Lock()
	defer l.outStripes.mu.Unlock()
	for _, set := range l.outStripes.byPeer {
		for _, stripe := range set.open {
			stripes, pieces = stripes+1, pieces+stripe.streams.Load()
		}
	}
	return stripes, pieces
}

// meanTime repeats a transfer with pauses.
func meanTime(count time.Duration, transfer func()) (mean time.Duration) {
	for range count {
		began := time.Now()
		transfer()
		mean += time.Since(began) / count
		time.Sleep(time.Second)
	}
	return mean
}

// stripedPair returns nodes with stripes from b to a, on a network that has stopped losing packets.
func stripedPair(t *testing.T) (w *wan, a, b *Link) {
	w = newWAN(t)
	a, _ = w.start("a")
	b, _ = w.start("b", servesTransfers)
	w.loseFrom(0.01, "b")
	meanTime(4, func() { download(t, a, photoBytes) })
	w.loseFrom(0)
	meanTime(2, func() { download(t, a, photoBytes) })
	if n, _ := countStripes(b); n < stripesPerPeer/2 {
		t.Fatalf("only %d stripes", n)
	}
	return w, a, b
}

func TestBurstsCrossLossyPathInFewRoundTrips(t *testing.T) {
	want, _ := sum(noise(photoBytes))
	for name, transfer := range map[string]func(*testing.T, *Link){
		"response of unknown length": func(t *testing.T, a *Link) { download(t, a, photoBytes) },
		"request of known length": func(t *testing.T, a *Link) {
			got, err := io.ReadAll(startUpload(t, a.Control("b").RoundTrip, "/up", photoBytes).Body)
			if err != nil || !bytes.Equal(got, want) {
				t.Fatalf("the upload is damaged: %v", err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWAN(t)
				a, _ := w.start("a")
				b, _ := w.start("b", servesTransfers)
				photo := func() { transfer(t, a) }
				meanTime(6, photo)
				if n := a.spares.Load() + b.spares.Load(); n > 0 {
					t.Errorf("%d spare connections without loss", n)
				}

				w.loseFrom(0.005, "a", "b")
				meanTime(10, photo)
				mean := meanTime(20, photo)
				t.Logf("mean %v", mean)
				if mean > 3*roundTrip {
					t.Errorf("mean %v, want at most three round trips", mean)
				}

				time.Sleep(stripeTimeout + 30*time.Second)
				if n := a.spares.Load() + b.spares.Load(); n > 0 {
					t.Errorf("%d spare connections remain", n)
				}
			})
		})
	}
}

func TestStripesDoNotKeepOverrunningARateLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		limiter := rate.NewLimiter(2_500_000, 50_000)
		w.drop = func(from perigee.NodeID, size int) bool { return from == "b" && !limiter.AllowN(time.Now(), size) }
		a, _ := w.start("a")
		b, _ := w.start("b", servesTransfers)

		meanTime(20, func() { download(t, a, photoBytes) })
		if q := qualityOf(b); q.PacketsLost > q.PacketsSent/6 {
			t.Errorf("%d of %d packets were lost", q.PacketsLost, q.PacketsSent)
		}
	})
}

func TestBodyContinuesOnOneConnectionAfterItsFirstBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b := stripedPair(t)
		download(t, a, 3*maxBurstBytes)

		body := startDownload(t, a, 1<<30)
		defer body.Close()
		if _, err := io.CopyN(io.Discard, body, 2*maxBurstBytes); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if _, pieces := countStripes(b); pieces > 0 {
			t.Errorf("%d pieces follow the first burst", pieces)
		}
	})
}

func TestUnreadPiecesBlockNoOtherBodyAndLastUntilReadOrAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b := stripedPair(t)
		var stalled []io.ReadCloser
		meanTime(10, func() { stalled = append(stalled, startDownload(t, a, photoBytes)) })
		if _, pieces := countStripes(b); pieces == 0 || pieces > stripesPerPeer*(stripeWindow/maxDataFrameBytes+1) {
			t.Errorf("%d unread pieces", pieces)
		}
		download(t, a, photoBytes)

		time.Sleep(2 * stripeTimeout)
		got, err := sum(stalled[0])
		if want, _ := sum(noise(photoBytes)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the stalled download is damaged: %v", err)
		}

		for _, body := range stalled {
			body.Close()
		}
		time.Sleep(time.Second)
		if _, pieces := countStripes(b); pieces > 0 {
			t.Errorf("%d pieces remain", pieces)
		}
	})
}

func TestPiecesReachTheProcessOfTheirStreamDuringUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, old, _ := stripedPair(t)
		young, _ := w.start("a")
		meanTime(3, func() {
			download(t, young, photoBytes)
			download(t, old, photoBytes)
		})
	})
}

func TestCancellationEndsTheWaitForAPiece(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, a, _ := stripedPair(t)
		losePieces(w)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)

		began := time.Now()
		resp, err := a.RoundTripHop("b", request(t, "GET", "http://f/down?300000", "").WithContext(WithoutAcceptTimeout(ctx)))
		if err == nil {
			_, err = sum(resp.Body)
		}
		if took := time.Since(began); !errors.Is(err, context.Canceled) || took != time.Second {
			t.Errorf("got %v after %v, want the cancellation after a second", err, took)
		}
	})
}

func TestResponsesOnLanesAndStripesReturnTheirStreamCredit(t *testing.T) {
	for name, loss := range map[string]float64{"lanes": 0, "stripes": 0.01} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const limit = 4
				w := newWAN(t)
				a, _ := w.start("a", func(c *Config) { c.DataConns = 1 })
				w.start("b", servesTransfers, func(c *Config) { c.MaxStreams = limit })
				w.loseFrom(loss, "b")
				meanTime(4*limit, func() { download(t, a, 2*photoBytes) })
			})
		})
	}
}

func TestBulkResponseMayUseStripes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, _ := stripedPair(t)
		want, _ := sum(noise(photoBytes))
		meanTime(3, func() {
			resp, err := a.Bulk("b").RoundTrip(request(t, "GET", "http://b/down?300000", ""))
			if err != nil {
				t.Fatal(err)
			}
			if got, err := sum(resp.Body); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("the download is damaged: %v", err)
			}
		})
	})
}

func TestNewProcessGetsStripesWhileTheOldOneDrains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, a, old := stripedPair(t)
		defer startDownload(t, a, photoBytes).Close()
		young, _ := w.start("b", servesTransfers)
		old.AnnounceHandover()

		w.loseFrom(0.01, "b")
		meanTime(6, func() { download(t, a, photoBytes) })
		if n, _ := countStripes(young); n < stripesPerPeer/2 {
			t.Errorf("only %d stripes", n)
		}
	})
}

// losePieces drops the large packets of the last part of a photo. The piece frames are small, and still arrive.
func losePieces(w *wan) {
	passed := 0
	w.locked(func() {
		w.drop = func(_ perigee.NodeID, size int) bool {
			passed += size
			return passed > photoBytes*9/10 && size > 1000
		}
	})
}

func TestChangedReadDeadlineAppliesToTheWaitForAPiece(t *testing.T) {
	for name, first := range map[string]time.Duration{"shortened": time.Hour, "extended": time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, a, _ := stripedPair(t)
				losePieces(w)
				body := startDownload(t, a, photoBytes)
				st, began := body.(*clientStream).stream, time.Now()
				_ = st.SetReadDeadline(began.Add(first))
				time.AfterFunc(time.Second/2, func() { _ = st.SetReadDeadline(began.Add(2 * time.Second)) })

				_, err := sum(body)
				if took := time.Since(began); !errors.Is(err, os.ErrDeadlineExceeded) || took != 2*time.Second {
					t.Errorf("got %v after %v, want a timeout after two seconds", err, took)
				}
			})
		})
	}
}

func TestReplicationStreamKeepsItsStripesDuringABacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const backlog = 6 * maxBurstBytes
		w := newWAN(t)
		a, _ := w.start("a")
		w.start("b", servesTransfers)
		replicate := func(n int64) {
			r := request(t, "POST", "http://b/up", "")
			r.Body, r.GetBody, r.ContentLength = io.NopCloser(noise(n)), nil, -1
			resp, err := a.Control("b").RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			if want, _ := sum(noise(n)); readBody(t, resp) != string(want) {
				t.Fatal("the stream is damaged")
			}
		}

		w.loseFrom(0.01, "a", "b")
		meanTime(6, func() { replicate(photoBytes) })
		took := meanTime(1, func() { replicate(backlog) })
		t.Logf("took %v", took)
		if took > 50*roundTrip { // one connection needs over 100
			t.Errorf("took %v, want at most 50 round trips", took)
		}
	})
}

func TestInvalidPieceFramesAreRejected(t *testing.T) {
	l := &Link{}
	l.inStripes = newReceiveStripes(l)
	member, stranger := &conn{stripes: l.inStripes}, &conn{}
	for name, test := range map[string]struct {
		from   *conn
		fields []uint64
	}{
		"truncated":    {member, []uint64{1, 3}},
		"too long":     {member, []uint64{1, 3, maxPieceBytes + 1}},
		"not a member": {stranger, []uint64{1, 3, minPieceBytes}},
	} {
		frames := newFrameReader(bytes.NewReader(appendIntegerFrame(nil, framePiece, test.fields...)))
		frames.stream = &stream{conn: test.from}
		if _, _, err := frames.nextFrame(); !errors.As(err, new(*formatError)) {
			t.Errorf("%s: got %v, want a format error", name, err)
		}
	}

	l.inStripes.byNumber[1] = &receiveLane{conn: &conn{claims: perigee.NodeClaims{ID: "b"}}}
	if l.inStripes.find("c", 1) != nil {
		t.Error("a node can name the stripe of another")
	}
}
