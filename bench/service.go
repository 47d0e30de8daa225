package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	goruntime "runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// cacheDir is the code cache shared by all measurements. It is set by run.
var cacheDir string

func withRuntime(ctx context.Context, c runtime.Config, f func(*runtime.Runtime) error) error {
	c.Dir, c.Logger = cacheDir, slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	self, err := os.Executable()
	if err != nil {
		return err
	}
	c.Admit = []string{self, "admit"}
	r, err := runtime.New(c)
	if err != nil {
		return err
	}
	return errors.Join(f(r), r.Close(ctx))
}

func loadRevision(ctx context.Context, r *runtime.Runtime, id perigee.RevisionID, wasm []byte, timeout time.Duration) error {
	return r.Load(ctx, id, runtime.Spec{
		Function: string(id),
		Wasm:     wasm,
		Limits:   perigee.Limits{Timeout: perigee.Duration(timeout)},
	})
}

func timeRequest(ctx context.Context, r *runtime.Runtime, id perigee.RevisionID) (time.Duration, error) {
	req := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://bench.test/", nil)
	start := time.Now()
	_, err := r.Invoke(ctx, id, httptest.NewRecorder(), req, nil)
	return time.Since(start), err
}

// loopingGuest returns a guest that loops forever.
func loopingGuest() []byte {
	var m wasmtest.Module
	m.Memory(1, 0)
	f := m.Func(":I", 0, wasmtest.Loop(wasmtest.Br(0)), wasmtest.Const64(0))
	m.Export("handle_request", 0, f)
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

const (
	infiniteLoopCount        = 16
	infiniteLoopTimeout      = 100 * time.Millisecond
	infiniteLoopTestDuration = 5 * time.Second
)

// measureInfiniteLoops runs sixteen infinite loops with deadlines. It measures how late they are stopped, the latency of
// another function, and the garbage collector's wait to stop the world.
func measureInfiniteLoops(ctx context.Context, out io.Writer) error {
	hello, err := buildGo("../examples/hello")
	if err != nil {
		return err
	}
	return withRuntime(ctx, runtime.Config{}, func(r *runtime.Runtime) error { return runInfiniteLoops(ctx, out, r, hello) })
}

func runInfiniteLoops(ctx context.Context, out io.Writer, r *runtime.Runtime, hello []byte) error {
	if err := loadRevision(ctx, r, "loop", loopingGuest(), infiniteLoopTimeout); err != nil {
		return err
	}
	if err := loadRevision(ctx, r, "hello", hello, 0); err != nil {
		return err
	}
	before := gcPauseHistogram()
	end := time.Now().Add(infiniteLoopTestDuration)
	var mu sync.Mutex
	var late, neighbour []time.Duration
	var wg sync.WaitGroup
	for range infiniteLoopCount {
		wg.Go(func() {
			for time.Now().Before(end) {
				took, _ := timeRequest(ctx, r, "loop") // the timeout error is expected
				mu.Lock()
				late = append(late, took-infiniteLoopTimeout)
				mu.Unlock()
			}
		})
	}
	wg.Go(func() {
		for time.Now().Before(end) {
			took, err := timeRequest(ctx, r, "hello")
			if err != nil {
				took = time.Hour
			}
			neighbour = append(neighbour, took)
			time.Sleep(2 * time.Millisecond)
		}
	})
	wg.Go(func() {
		for time.Now().Before(end) {
			goruntime.GC()
			time.Sleep(20 * time.Millisecond)
		}
	})
	wg.Wait()
	printMillis(out, "spin_stop_late_ms_p99", stats.Quantile(late, 0.99))
	printMillis(out, "spin_neighbour_p50_ms", stats.Quantile(neighbour, 0.5))
	printMillis(out, "spin_neighbour_p99_ms", stats.Quantile(neighbour, 0.99))
	fmt.Fprintf(out, "gc_stop_ms %.3f\n", maxNewPause(before, gcPauseHistogram())*1e3)
	return nil
}

func gcPauseHistogram() *metrics.Float64Histogram {
	s := []metrics.Sample{{Name: "/sched/pauses/stopping/gc:seconds"}}
	metrics.Read(s)
	return s[0].Value.Float64Histogram()
}

// maxNewPause returns the upper bound of the highest histogram bucket whose count increased.
func maxNewPause(before, after *metrics.Float64Histogram) float64 {
	for i := len(after.Counts) - 1; i >= 0; i-- {
		if i >= len(before.Counts) || after.Counts[i] > before.Counts[i] {
			if bound := after.Buckets[i+1]; !math.IsInf(bound, 1) {
				return bound
			}
			return after.Buckets[i]
		}
	}
	return 0
}

// measureCodeReload measures the first request of a revision whose code was unmapped.
func measureCodeReload(ctx context.Context, out io.Writer) error {
	hello, err := buildGo("../examples/hello")
	if err != nil {
		return err
	}
	return withRuntime(ctx, runtime.Config{CodeMemory: 1}, func(r *runtime.Runtime) error { // keep only one revision's code loaded
		for id, wasm := range map[perigee.RevisionID][]byte{"hello": hello, "other": wasmtest.Answer("other")} {
			if err := loadRevision(ctx, r, id, wasm, 0); err != nil {
				return err
			}
		}
		var took []time.Duration
		for range 20 {
			if _, err := timeRequest(ctx, r, "other"); err != nil {
				return err
			}
			d, err := timeRequest(ctx, r, "hello")
			if err != nil {
				return err
			}
			took = append(took, d)
		}
		printMillis(out, "reload_from_cache_ms", stats.Quantile(took, 0.5))
		return nil
	})
}

const idleRevisionCount = 50

// measureIdleMemory measures the anonymous and shared memory of an idle revision. Machine code is reported separately.
func measureIdleMemory(ctx context.Context, out io.Writer) error {
	hello, err := buildGo("../examples/hello")
	if err != nil {
		return err
	}
	return withRuntime(ctx, runtime.Config{}, func(r *runtime.Runtime) error { return loadIdleRevisions(ctx, out, r, hello) })
}

func loadIdleRevisions(ctx context.Context, out io.Writer, r *runtime.Runtime, hello []byte) error {
	if err := loadRevision(ctx, r, "first", hello, 0); err != nil {
		return err
	}
	before, err := readResidentMemory()
	if err != nil {
		return err
	}
	for n := range idleRevisionCount {
		if err := loadRevision(ctx, r, perigee.RevisionID("idle"+strconv.Itoa(n)), hello, 0); err != nil {
			return err
		}
	}
	after, err := readResidentMemory()
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "idle_revision_kib %d\n", (after.dataKiB-before.dataKiB)/idleRevisionCount)
	fmt.Fprintf(out, "idle_revision_code_kib %d\n", (after.codeKiB-before.codeKiB)/idleRevisionCount)
	return nil
}

type residentMemory struct{ dataKiB, codeKiB int }

// readResidentMemory returns this process's resident memory after a garbage collection.
func readResidentMemory() (s residentMemory, err error) {
	debug.FreeOSMemory() // an idle node would eventually release this memory too
	if s.dataKiB, err = sharedMemoryKiB(); err != nil {
		return s, err
	}
	b, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return s, err
	}
	code := false
	for line := range strings.Lines(string(b)) {
		fields := strings.Fields(line)
		if len(fields) > 1 && strings.Contains(fields[0], "-") && !strings.HasSuffix(fields[0], ":") {
			code = strings.Contains(fields[1], "x")
		}
		if len(fields) < 2 || fields[0] != "Anonymous:" {
			continue
		}
		n, err := strconv.Atoi(fields[1])
		if err != nil {
			return s, err
		}
		if code {
			s.codeKiB += n
		} else {
			s.dataKiB += n
		}
	}
	return s, nil
}

// sharedMemoryKiB returns the system's shared memory in KiB, which includes the snapshots.
func sharedMemoryKiB() (int, error) {
	b, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if n, ok := strings.CutPrefix(line, "Shmem:"); ok {
			return strconv.Atoi(strings.Fields(n)[0])
		}
	}
	return 0, errors.New("/proc/meminfo has no Shmem entry")
}

// measureBurst repeatedly sends 200 concurrent requests to a function that has no instances yet.
func measureBurst(ctx context.Context, out io.Writer) error {
	wait, err := buildGo("./guests/wait")
	if err != nil {
		return err
	}
	return withRuntime(ctx, runtime.Config{MemoryBudget: 4 * perigee.GiB}, func(r *runtime.Runtime) error { return sendBursts(ctx, out, r, wait) })
}

func sendBursts(ctx context.Context, out io.Writer, r *runtime.Runtime, wait []byte) error {
	const requests, rounds = 200, 5
	if err := loadRevision(ctx, r, "wait", wait, 0); err != nil {
		return err
	}
	var all []time.Duration
	for range rounds {
		r.Unload("wait") // also discards its instances
		if err := loadRevision(ctx, r, "wait", wait, 0); err != nil {
			return err
		}
		took := make([]time.Duration, requests)
		var wg sync.WaitGroup
		var failed error
		var mu sync.Mutex
		for i := range requests {
			wg.Go(func() {
				var err error
				if took[i], err = timeRequest(ctx, r, "wait"); err != nil {
					mu.Lock()
					failed = err
					mu.Unlock()
				}
			})
		}
		wg.Wait()
		if failed != nil {
			return failed
		}
		all = append(all, stats.Quantile(took, 0.99))
	}
	printMillis(out, "burst_p99_ms", stats.Quantile(all, 0.5))
	return nil
}

func printMillis(out io.Writer, name string, d time.Duration) {
	fmt.Fprintf(out, "%s %.3f\n", name, float64(d.Microseconds())/1e3)
}
