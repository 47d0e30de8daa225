package peerlink

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

const roundTrip = 2 * oneWay

// loseFrom drops a fraction of the packets that the nodes send.
func (w *wan) loseFrom(fraction float64, nodes ...perigee.NodeID) {
	random := rand.New(rand.NewPCG(1, 2))
	w.locked(func() {
		w.drop = func(from perigee.NodeID, _ int) bool {
			return slices.Contains(nodes, from) && random.Float64() < fraction
		}
	})
}

// servesBytes makes a node read each request, and answer with as many bytes as its path says.
func servesBytes(c *Config) {
	c.Hops = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.(Responder).Accept(perigee.Load{Slots: 1})
		_, _ = io.Copy(io.Discard, r.Body)
		size, _ := strconv.Atoi(r.URL.Path[1:])
		w.Header().Set("Content-Length", r.URL.Path[1:])
		_, _ = w.Write(make([]byte, size))
	})
	c.Control = c.Hops
}

// traffic is a steady rate of exchanges with node b, which does not slow down when they do.
type traffic struct {
	perSecond, up, down int
	control             bool
}

// run returns the sorted durations, and the number of failures.
func (tr traffic) run(from *Link, period time.Duration) (times []time.Duration, failed int) {
	var all sync.WaitGroup
	var mu sync.Mutex
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(time.Second / time.Duration(tr.perSecond)) {
		all.Go(func() {
			began := time.Now()
			err := tr.exchange(from)

			mu.Lock()
			defer mu.Unlock()
			times = append(times, time.Since(began))
			if err != nil {
				failed++
			}
		})
	}
	all.Wait()
	slices.Sort(times)
	return times, failed
}

func (tr traffic) exchange(from *Link) error {
	ctx, cancel := context.WithTimeout(WithoutAcceptTimeout(context.Background()), 10*time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, "POST", "http://f/"+strconv.Itoa(tr.down), bytes.NewReader(make([]byte, tr.up)))
	if err != nil {
		return err
	}

	var resp *http.Response
	if tr.control {
		resp, err = from.Control("b").RoundTrip(r)
	} else {
		resp, err = from.RoundTripHop("b", r)
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// expectMedian checks sorted durations. They are in fake time, and so do not depend on the machine.
func expectMedian(t *testing.T, times []time.Duration, failed int, limit time.Duration) {
	t.Helper()
	median := times[len(times)/2]
	t.Logf("median %v, 99th percentile %v", median, times[len(times)*99/100])
	if median > limit || failed > 0 {
		t.Errorf("median %v with %d failures, want at most %v and none", median, failed, limit)
	}
}

func expectConnsToReturnTo(t *testing.T, l *Link, most int, within time.Duration) {
	t.Helper()
	t.Logf("%d connections under load", len(l.conns.snapshot()))
	time.Sleep(within)
	if n := len(l.conns.snapshot()); n > most {
		t.Errorf("%d connections remain, want at most %d", n, most)
	}
}

func TestLossInOneDirectionDoesNotStallSmallBodies(t *testing.T) {
	for name, test := range map[string]struct {
		traffic
		lossy      perigee.NodeID
		roundTrips time.Duration
	}{
		"pages":          {traffic{perSecond: 50, down: 12_000}, "b", 2},
		"images":         {traffic{perSecond: 30, down: 60_000}, "b", 4},
		"request bodies": {traffic{perSecond: 30, up: 40_000}, "a", 3},
		"call results":   {traffic{perSecond: 50, down: 20_000, control: true}, "b", 2},
		"tiny calls":     {traffic{perSecond: 600, up: 900, control: true}, "a", 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWAN(t)
				a, _ := w.start("a")
				w.start("b", servesBytes)
				test.run(a, 2*time.Second)
				if n := a.spares.Load(); n > 0 {
					t.Errorf("%d spare connections without loss", n)
				}
				before := len(a.conns.snapshot())

				w.loseFrom(0.01, test.lossy)
				times, failed := test.run(a, 8*time.Second)
				expectMedian(t, times, failed, test.roundTrips*roundTrip)
				expectConnsToReturnTo(t, a, before+1, 30*time.Second) // the pool may have opened its second regular connection
			})
		})
	}
}

func TestLossDoesNotStallOpenStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sockets, messages, size, interval = 100, 40, 2000, 250 * time.Millisecond
		w := newWAN(t)
		a, _ := w.start("a")
		w.start("b")
		time.AfterFunc(2*time.Second, func() { w.loseFrom(0.01, "a", "b") })

		var all sync.WaitGroup
		times := make([]time.Duration, sockets*messages)
		for socket := range sockets {
			time.Sleep(interval / sockets)
			began := time.Now()
			message := func(i int) []byte { return bytes.Repeat([]byte{byte(socket), byte(i)}, size/2) }
			due := func(i int) time.Time { return began.Add(time.Duration(i) * interval) }

			body, upload := io.Pipe()
			all.Go(func() {
				defer upload.Close()
				for i := range messages {
					time.Sleep(time.Until(due(i)))
					_, _ = upload.Write(message(i))
				}
			})
			all.Go(func() {
				defer body.Close()
				r := request(t, "POST", "http://f/", "")
				r.Body, r.ContentLength = body, -1
				resp, err := a.RoundTripHop("b", r)
				if err != nil {
					t.Error(err)
					return
				}
				defer resp.Body.Close()

				got := make([]byte, size)
				for i := range messages {
					if _, err := io.ReadFull(resp.Body, got); err != nil || !bytes.Equal(got, message(i)) {
						t.Errorf("message %d of socket %d: %.4x, %v", i, socket, got, err)
						return
					}
					times[socket*messages+i] = time.Since(due(i))
				}
			})
		}
		all.Wait()

		slices.Sort(times)
		expectMedian(t, times, 0, 2*roundTrip)
		expectConnsToReturnTo(t, a, 3, 6*time.Minute) // two legs and the standby connection
	})
}

func TestUnreadStreamsDoNotFillAWindowOnEverySpareLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const streams = 20
		var written atomic.Int64
		w := newWAN(t)
		a, _ := w.start("a", func(c *Config) { c.DataConns = 1 })
		w.start("b", func(c *Config) {
			c.Hops = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				for ; ; time.Sleep(40 * time.Millisecond) {
					n, _ := w.Write(make([]byte, 2000))
					if http.NewResponseController(w).Flush() != nil {
						return
					}
					if r.URL.RawQuery == "0" {
						written.Add(int64(n))
					}
				}
			})
		})

		// The streams that are read keep the path congested, and let the receiver see the requests for lanes.
		for range streams {
			defer startDownload(t, a, 0).Close()
			read := startDownload(t, a, 1)
			defer read.Close()
			go io.Copy(io.Discard, read)
		}
		w.loseFrom(0.02, "b")
		time.Sleep(15 * time.Second)

		unread := written.Load() / streams
		t.Logf("%d unread bytes per stream", unread)
		if unread > 3*streamWindow {
			t.Error("a stream holds more than the windows of its connection and two lanes")
		}
	})
}

func TestLargeBodiesGetSpareLanesOnLossyPathButNotOnFullOne(t *testing.T) {
	for name, test := range map[string]struct {
		queueDelay time.Duration
		wantSpares bool
	}{
		"lossy": {0, true},
		"full":  {roundTrip, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWAN(t)
				a, _ := w.start("a", func(c *Config) { c.DataConns = 1 })
				w.start("b", func(c *Config) { c.Hops = transfers(new(atomic.Int64)) })

				// The readers are too slow to get lanes of their own, so most of the bodies share the common lane.
				var readers sync.WaitGroup
				defer readers.Wait()
				for range 12 {
					body := startDownload(t, a, 1<<30)
					defer body.Close()
					readers.Go(func() {
						for ; ; time.Sleep(100 * time.Millisecond) {
							if _, err := io.CopyN(io.Discard, body, 5000); err != nil {
								return
							}
						}
					})
				}
				time.Sleep(3 * time.Second)

				w.setRTT("a", "b", roundTrip+test.queueDelay)
				time.Sleep(time.Second)
				w.loseFrom(0.03, "b")
				time.Sleep(8 * time.Second)

				if n := countSpareLanes(a); (n > 0) != test.wantSpares {
					t.Errorf("%d spare lanes, want some: %t", n, test.wantSpares)
				}
			})
		})
	}
}

func countSpareLanes(l *Link) (n int) {
	for _, c := range l.conns.snapshot() {
		if c.lanes != nil {
			c.lanes.mu.Lock()
			n += c.lanes.spares
			c.lanes.mu.Unlock()
		}
	}
	return n
}

func TestLossDoesNotStallDetour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		a, _ := w.start("a")
		w.start("b", servesBytes)
		relay, _ := w.start("c")
		w.cut("a", "b")
		traffic{perSecond: 2}.run(a, 5*time.Second)
		before := len(relay.conns.snapshot())

		w.loseFrom(0.01, "a", "b", "c")
		times, failed := traffic{perSecond: 50, down: 12_000}.run(a, 15*time.Second)
		expectMedian(t, times, failed, 5*roundTrip) // the detour takes two
		expectConnsToReturnTo(t, relay, before, time.Minute)
	})
}

// congestedPool returns node a with spare connections to b, on a network that has stopped losing packets.
func congestedPool(t *testing.T) (w *wan, a, b *Link) {
	w = newWAN(t)
	a, _ = w.start("a")
	b, _ = w.start("b", servesBytes)
	w.loseFrom(0.02, "b")
	traffic{perSecond: 30, down: 40_000}.run(a, 3*time.Second)
	w.loseFrom(0)
	time.Sleep(time.Second)
	if n := a.spares.Load(); n < 4 {
		t.Fatalf("only %d spare connections", n)
	}
	return w, a, b
}

func TestUpgradeOfPeerWithSpareConnectionsFailsNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, a, b := congestedPool(t)
		w.start("b", servesBytes)
		b.AnnounceHandover()
		if err := (traffic{up: 10}).exchange(a); err != nil {
			t.Error(err)
		}
	})
}

func TestDeadPeerWithSpareConnectionsLeavesOneRequestUnanswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, a, _ := congestedPool(t)
		w.cut("a", "b")
		for _, want := range []perigee.RefuseCode{perigee.RefusedSilent, perigee.RefusedUnreachable} {
			if code, _ := hopCode(t, a, "b"); code != want {
				t.Errorf("got %q, want %q", code, want)
			}
		}
	})
}

func TestRequestsOnSpareConnectionsFailSoonOnlyIfThePeerIsDead(t *testing.T) {
	const requests = 12
	for outage, want := range map[time.Duration]int{3 * time.Second: 0, time.Hour: requests} {
		synctest.Test(t, func(t *testing.T) {
			w, a, _ := congestedPool(t)
			ended := make(chan struct{}, requests)
			for range requests {
				body, upload := io.Pipe()
				defer upload.Close()
				r := request(t, "POST", "http://f/0", "")
				r.Body, r.ContentLength = body, -1
				go func() {
					if resp, err := a.RoundTripHop("b", r); err == nil {
						resp.Body.Close()
					}
					ended <- struct{}{}
				}()
				synctest.Wait()
			}
			time.Sleep(time.Second)

			w.loseFrom(1, "a", "b")
			defer time.AfterFunc(outage, func() { w.loseFrom(0) }).Stop()
			hopCode(t, a, "b")
			w.declareDead("b")
			time.Sleep(SilenceLimit + time.Second)
			if len(ended) != want {
				t.Errorf("outage of %v: %d requests have failed, want %d", outage, len(ended), want)
			}
		})
	}
}

func TestCrowdedPeerGetsNoSpareConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		a, _ := w.start("a")
		w.start("b", servesBytes, func(c *Config) { c.MaxPeers = 2 })
		w.loseFrom(0.02, "b")
		if _, failed := (traffic{perSecond: 10, down: 40_000}).run(a, 2*time.Second); failed > 0 || a.spares.Load() > 0 {
			t.Errorf("%d failures and %d spare connections", failed, a.spares.Load())
		}
	})
}

func TestSpareConnectionsAreBoundedAndShared(t *testing.T) {
	l := &Link{metrics: NewMetrics(discard{})}
	for peer := range 1000 {
		owned := 0
		for owned <= maxSpares && l.reserveSpare(owned) {
			owned++
		}
		if owned > maxSpares || (peer <= maxSparesPerNode/maxSpares && owned == 0) {
			t.Fatalf("peer %d has %d", peer, owned)
		}
	}
	if n := l.spares.Load(); n != maxSparesPerNode {
		t.Errorf("%d in all, want %d", n, maxSparesPerNode)
	}
}
