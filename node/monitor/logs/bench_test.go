package logs

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	goruntime "runtime"
	"runtime/metrics"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/runtime"
)

func typicalLine(id string, i int) runtime.Line {
	text := "Order " + strconv.Itoa(i) + " was accepted for the customer, and its confirmation is on the way"
	return runtime.Line{Time: time.Now(), Function: "f", Revision: "0123456789ab", Request: id, Text: text}
}

// save writes the queue of the archive.
func save(s *Logs) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.lines.Archive.Load().Run(ctx) // it never fails
}

// BenchmarkRequest has all that this package adds to a request, including the writes.
func BenchmarkRequest(b *testing.B) {
	ids := make([]string, 1<<15)
	for i := range ids {
		ids[i] = fmt.Sprintf("%016x", i)
	}

	for _, lines := range []int{0, 1} {
		b.Run(fmt.Sprint("lines=", lines), func(b *testing.B) {
			s := withArchive(b.TempDir())
			for i := 0; b.Loop(); i++ {
				id := ids[i%len(ids)]
				s.lines.Begin(id, "shop.example.com", "")
				if lines > 0 {
					s.lines.Keep(typicalLine(id, i))
				}
				s.lines.End(id)
				if i%5000 == 0 {
					save(s)
				}
			}
		})
	}
}

// peerTransport reaches a node without a network.
type peerTransport struct{ *Logs }

func (p peerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	r.SetPathValue("function", "f")
	p.ServeNodeLogs(w, peercall.WithPeer(r, p.self))
	return w.Result(), nil
}

// BenchmarkSearchMillionLines asks three nodes in turn. Its memory is the peak of all three together.
func BenchmarkSearchMillionLines(b *testing.B) {
	nodes := map[perigee.NodeID]*Logs{}
	for _, id := range []perigee.NodeID{"ams-1", "syd-1", "wdc-1"} {
		s := withArchive(b.TempDir())
		for i := range 1_000_000/3 + 1 {
			s.lines.Keep(typicalLine(fmt.Sprintf("%016x", i), i))
			if i%5000 == 0 {
				save(s)
			}
		}
		nodes[id] = s
	}
	relay := alone()
	relay.controlTransport = func(id perigee.NodeID) http.RoundTripper { return peerTransport{nodes[id]} }

	for name, q := range map[string]admin.Search{"text": {Text: "order 1234 "}, "id": {Request: fmt.Sprintf("%016x", 7)}, "all": {}} {
		b.Run(name, func(b *testing.B) {
			stop := watchHeap()
			for b.Loop() {
				for id := range nodes {
					if lines, _ := search(b, relay, id, q); len(lines) == 0 {
						b.Fatal("nothing was found")
					}
				}
			}
			b.ReportMetric(float64(stop())/(1<<20), "added_MiB")
		})
	}
}

// watchHeap samples the heap until stop is called, which returns its largest growth in bytes.
func watchHeap() (stop func() uint64) {
	read := func() uint64 {
		sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	goruntime.GC()
	base := read()
	peak := base

	ctx, cancel := context.WithCancel(context.Background())
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
			peak = max(peak, read())
		}
	})
	return func() uint64 {
		cancel()
		watcher.Wait()
		return peak - base
	}
}

// BenchmarkTimeUntilSaved measures the period whose lines a kill -9 would lose. Each line comes just after a write.
func BenchmarkTimeUntilSaved(b *testing.B) {
	dir := b.TempDir()
	s, successor := withArchive(dir), withArchive(dir)
	ctx, stop := context.WithCancel(b.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = s.lines.Archive.Load().Run(ctx) })

	saved := func() int {
		lines, _ := search(b, successor, "fra-1", admin.Search{})
		return len(lines)
	}
	written := 0
	for b.Loop() {
		s.lines.Keep(typicalLine("", written))
		for written++; saved() < written; {
			time.Sleep(10 * time.Millisecond)
		}
	}

	s.lines.Keep(typicalLine("", written))
	stop()
	running.Wait()
	b.ReportMetric(float64(written+1-saved()), "lost_in_reload")
}
