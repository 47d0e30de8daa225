package peerlink

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/testutils/simnet"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

// noise returns n bytes that are the same each time.
func noise(n int64) io.Reader { return io.LimitReader(rand.NewChaCha8([32]byte{}), n) }

func sum(r io.Reader) ([]byte, error) {
	h := sha256.New()
	_, err := io.Copy(h, r)
	return h.Sum(nil), err
}

// transfers serves /down?N with N bytes of noise, /up with the hash of the body, and /stall without reading the body.
// written counts the bytes of all downloads.
func transfers(written *atomic.Int64) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.(Responder).Accept(perigee.Load{})
		switch r.URL.Path {
		case "/down":
			n, _ := strconv.ParseInt(r.URL.RawQuery, 10, 64)
			for src := noise(n); ; {
				k, err := io.CopyN(w, src, maxDataFrameBytes)
				if written.Add(k); err != nil {
					return
				}
			}
		case "/up":
			if hash, err := sum(r.Body); err == nil {
				_, _ = w.Write(hash)
			}
		case "/stall":
			stallUntilDone(w, r)
		}
	}
}

func startDownload(t *testing.T, a *Link, n int64) io.ReadCloser {
	t.Helper()
	resp, err := a.RoundTripHop("b", request(t, "GET", "http://f/down?"+strconv.FormatInt(n, 10), ""))
	if err != nil {
		t.Fatal(err)
	}
	return resp.Body
}

// download checks the content of a download, and returns its duration in round trips.
func download(t *testing.T, a *Link, n int64) int {
	t.Helper()
	began := time.Now()
	got, err := sum(startDownload(t, a, n))
	if want, _ := sum(noise(n)); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the download is damaged: %v", err)
	}
	return int(time.Since(began) / (2 * oneWay))
}

func startUpload(t *testing.T, to func(*http.Request) (*http.Response, error), path string, n int64) *http.Response {
	t.Helper()
	r := request(t, "POST", "http://f"+path, "")
	r.Body, r.GetBody, r.ContentLength = io.NopCloser(noise(n)), nil, n
	resp, err := to(r)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

func hopsTo(a *Link) func(*http.Request) (*http.Response, error) {
	return func(r *http.Request) (*http.Response, error) { return a.RoundTripHop("b", r) }
}

func countLanes(l *Link) (n int) {
	for _, c := range l.conns.snapshot() {
		if c.proto == protoLane {
			n++
		}
	}
	return n
}

func expectOneRoundTrip(t *testing.T, a *Link) {
	t.Helper()
	if code, took := hopCode(t, a, "b"); code != "" || took > 2*oneWay+10*time.Millisecond {
		t.Errorf("a small request took %v with outcome %q, want one round trip", took, code)
	}
}

func TestStalledStreamsBlockNoOthersAndStayWithinMemoryBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const streams, budget, prefix = 24, 3 << 20, 640 << 10
		var written atomic.Int64
		w := newWorld(t)
		w.change = func(c *Config) { c.WindowBudget, c.DataConns = budget, 1 }
		a, _ := w.pair(t, transfers(&written))
		for range streams {
			body := startDownload(t, a, 1<<30)
			defer body.Close()
			if _, err := io.CopyN(io.Discard, body, prefix); err != nil { // fast at first, so that windows could grow
				t.Fatal(err)
			}
			defer startUpload(t, hopsTo(a), "/stall", 1<<30).Body.Close()
		}
		time.Sleep(5 * time.Second)
		if unread, limit := written.Load()-streams*prefix, int64(budget+streams*(streamWindow+2*maxDataFrameBytes)); unread > limit {
			t.Errorf("%d bytes wait in memory, want at most %d", unread, limit)
		}
		expectOneRoundTrip(t, a)
		download(t, a, 1<<20)
	})
}

func TestLongTransfersMoveFromSharedToDedicatedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		w := newWorld(t)
		w.change = func(c *Config) { c.WindowBudget, c.DataConns = 1, 1 }
		a, b := w.pair(t, transfers(new(atomic.Int64)))
		download(t, a, size)
		got := readBody(t, startUpload(t, hopsTo(a), "/up", size))
		if want, _ := sum(noise(size)); got != string(want) {
			t.Error("the upload is damaged")
		}
		if s := a.conns.connsToNode("b")[0].quicConn.ConnectionStats(); s.BytesSent > size*3/4 || s.BytesReceived > size*3/4 {
			t.Errorf("the shared connection sent %d bytes and received %d", s.BytesSent, s.BytesReceived)
		}
		abandoned := startDownload(t, a, commonLaneBytes+streamWindow/2) // its end arrives on the lane, and is never claimed
		_, _ = io.CopyN(io.Discard, abandoned, commonLaneBytes-streamWindow/4)
		time.Sleep(time.Second)
		_ = abandoned.Close()
		time.Sleep(time.Second)
		set := a.conns.connsToNode("b")[0].lanes
		set.mu.Lock()
		for _, lane := range set.receiving {
			if lane.mu.Lock(); len(lane.unclaimed) > 0 {
				t.Error("the data of a canceled body stays in memory")
			}
			lane.mu.Unlock()
		}
		set.mu.Unlock()
		if time.Sleep(6 * time.Minute); countLanes(a)+countLanes(b) != 0 {
			t.Error("unused lanes stay open")
		}
	})
}

func TestStalledControlStreamsDoNotBlockOtherStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.change = func(c *Config) { c.Control = transfers(new(atomic.Int64)) }
		a, _ := w.pair(t, nil)
		for range 20 {
			defer startUpload(t, a.Control("b").RoundTrip, "/stall", 1<<30).Body.Close()
			defer startUpload(t, a.Control("b").RoundTrip, "/down?1000000000", 1).Body.Close()
		}
		time.Sleep(5 * time.Second)
		began := time.Now()
		readBody(t, startUpload(t, a.Control("b").RoundTrip, "/up", 100))
		if took := time.Since(began); took > 3*oneWay {
			t.Errorf("a control call took %v, want one round trip", took)
		}
	})
}

func TestLargeBodiesUseDedicatedConnectionsThatAreReusedThenClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 4 << 20 // 32 round trips without a lane
		a, b := newWorld(t).pair(t, transfers(new(atomic.Int64)))
		if rounds := download(t, a, size); rounds > 14 {
			t.Errorf("the first download took %d round trips", rounds)
		}
		_ = startDownload(t, a, size).Close() // leaves data on the lane that nobody claims
		time.Sleep(time.Second)
		if rounds := download(t, a, size); rounds > 5 || countLanes(a) != 1 {
			t.Errorf("a later download took %d round trips, with %d lanes", rounds, countLanes(a))
		}
		began := time.Now()
		got := readBody(t, startUpload(t, hopsTo(a), "/up", size))
		if want, _ := sum(noise(size)); got != string(want) || time.Since(began) > 16*2*oneWay {
			t.Errorf("the upload took %v, and its hash is %x, want %x", time.Since(began), got, want)
		}
		time.Sleep(6 * time.Minute)
		if n, used := countLanes(a)+countLanes(b), a.windows.Used()+b.windows.Used(); n != 0 || used != 0 {
			t.Errorf("%d lanes remain, with %d bytes of the budget", n, used)
		}
	})
}

func TestDownloadGetsDedicatedConnectionOnlyIfBudgetCoversItsWindow(t *testing.T) {
	for budget, want := range map[perigee.Bytes]bool{initialLaneWindow - 1: false, initialLaneWindow: true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.change = func(c *Config) { c.WindowBudget = budget }
			a, _ := w.pair(t, transfers(new(atomic.Int64)))
			body := startDownload(t, a, 1<<30)
			defer body.Close()
			if _, err := io.CopyN(io.Discard, body, 1<<20); err != nil {
				t.Fatal(err)
			}
			if got := slices.ContainsFunc(a.conns.snapshot(), hasDedicatedLane); got != want {
				t.Errorf("budget of %d bytes: dedicated lane is %v, want %v", budget, got, want)
			}
		})
	}
}

// hasDedicatedLane reports whether a shared connection receives on a lane other than the common one.
func hasDedicatedLane(c *conn) bool {
	if c.lanes == nil {
		return false
	}
	c.lanes.mu.Lock()
	defer c.lanes.mu.Unlock()
	for _, lane := range c.lanes.receiving {
		if !lane.common {
			return true
		}
	}
	return false
}

func TestIdleDedicatedConnectionReleasesWindowMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.change = func(c *Config) { c.WindowBudget = initialLaneWindow }
		a, _ := w.pair(t, transfers(new(atomic.Int64)))
		download(t, a, 2<<20) // the lane cannot grow
		time.Sleep(time.Second)
		if used := a.windows.Used(); used != 0 {
			t.Errorf("an idle lane keeps %d bytes of an exhausted budget", used)
		}
	})
}

func TestQuietStreamGivesUpItsDedicatedConnectionUntilItsNextBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const burst = 2 << 20
		again := make(chan struct{})
		a, _ := newWorld(t).pair(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.(Responder).Accept(perigee.Load{})
			for more := true; more; _, more = <-again {
				_, _ = io.Copy(w, noise(burst)) // the reader checks the result
				w.(http.Flusher).Flush()
			}
		}))
		body := startDownload(t, a, 0)
		want, _ := sum(noise(burst))
		reading := make(chan []byte)
		go func() {
			for range 2 {
				got, _ := sum(io.LimitReader(body, burst))
				reading <- got
			}
			rest, err := io.ReadAll(body)
			if err != nil {
				t.Error(err)
			}
			reading <- rest
		}()
		for i := range 2 {
			if got := <-reading; !bytes.Equal(got, want) || a.windows.Used() == 0 {
				t.Errorf("burst %d has the hash %x and a window of %d bytes", i, got, a.windows.Used())
			}
			if time.Sleep(4 * quietLaneInterval); a.windows.Used() != 0 {
				t.Errorf("after burst %d, the quiet stream keeps %d bytes", i, a.windows.Used())
			}
			if i == 0 {
				again <- struct{}{}
			}
		}
		if close(again); len(<-reading) > 0 {
			t.Error("the body is too long")
		}
		body.Close()
	})
}

func TestBodyAbortedOnDedicatedConnectionReturnsStreamError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newWorld(t).pair(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(w, noise(1<<20))
			panic(http.ErrAbortHandler)
		})
		var se *StreamError
		if _, err := sum(startDownload(t, a, 0)); !errors.As(err, &se) || se.Code != ResetInternal || countLanes(a) != 1 {
			t.Errorf("got %v, with %d lanes", err, countLanes(a))
		}
	})
}

func TestBodyThatEndsAfterItsWriteDeadlineDoesNotLeaveItsReaderWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newWorld(t).pair(t, func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(time.Minute))
			_, _ = io.Copy(w, noise(1<<20))
			w.(http.Flusher).Flush()
			time.Sleep(2 * time.Minute)
		})
		body := startDownload(t, a, 0)
		giveUp := time.AfterFunc(5*time.Minute, func() { body.Close() })
		if _, err := sum(body); !giveUp.Stop() {
			t.Errorf("the body did not end: %v", err)
		}
	})
}

// droppingWorld loses every 30th packet while lossy is set.
type droppingWorld struct {
	*world
	lossy atomic.Bool
	count atomic.Int64
}

func (w *droppingWorld) SendPacket(p simnet.Packet) error {
	if w.lossy.Load() && w.count.Add(1)%30 == 0 {
		return nil
	}
	return w.world.SendPacket(p)
}

func TestLargeBodyThroughputRecoversAfterPacketLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 8 << 20 // about 100 round trips for Reno
		w := &droppingWorld{world: newWorld(t)}
		w.net.Router = w
		a, _ := w.pair(t, transfers(new(atomic.Int64)))
		w.lossy.Store(true)
		download(t, a, 512<<10)
		w.lossy.Store(false)
		time.Sleep(time.Second)
		if rounds := download(t, a, size); rounds > 22 {
			t.Errorf("a download after the loss took %d round trips", rounds)
		}
		time.Sleep(time.Second)
		w.lossy.Store(true)
		w.count.Store(-1) // lose the request, which usually takes a new connection: the peer must not count as silent
		time.AfterFunc(40*2*oneWay, func() { w.lossy.Store(false) })
		if rounds := download(t, a, size); rounds > 40+45 {
			t.Errorf("a download with 40 round trips of loss took %d", rounds)
		}
	})
}

func TestNonMemberWithTooManyUnfinishedStreamsIsDisconnected(t *testing.T) {
	m := newMesh(t)
	b, _ := m.node("b", func(c *Config) { c.Join = http.NotFoundHandler() })
	c, err := Dial(t.Context(), b.Addr().String(), identity.JoinClientTLS(ALPNJoin, func(*x509.Certificate) error { return nil }))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var last *quic.Stream
	for range 10 * maxUnfinishedStreams {
		if last, err = c.conn.quicConn.OpenStream(); err != nil {
			t.Fatal(err)
		}
	}
	_, _ = last.Write([]byte{0}) // opens all of them
	poll.Until(t, "the connection closes", func() bool { return c.conn.quicConn.Context().Err() != nil })
	var closed *quic.ApplicationError
	if err := context.Cause(c.conn.quicConn.Context()); !errors.As(err, &closed) || closed.ErrorCode != closeCodeTooManyConns {
		t.Errorf("the connection closed with %v, want the code for too many streams", err)
	}
}

func (m *mesh) nodeAt(addr netip.AddrPort) perigee.NodeID {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, a := range m.addrs {
		if a == addr {
			return id
		}
	}
	return ""
}
