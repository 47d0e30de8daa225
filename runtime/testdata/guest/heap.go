package main

import (
	"fmt"
	"net/http"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/guest"
)

var (
	kept    [][]byte
	garbage []byte
	started time.Time
)

// The environment says what the startup does to the heap, and when it reads the clock.
func init() {
	allocate(os.Getenv("KEEP"), os.Getenv("DISCARD"))
	switch os.Getenv("CLOCK") {
	case "init":
		started = time.Now()
	case "finalizer":
		guest.WarmUp(func() {
			runtime.GC()
			runtime.SetFinalizer(new([64]byte), func(*[64]byte) { started = time.Now() })
		})
	}
}

// allocate takes the mebibytes to keep and to discard.
func allocate(keep, discard string) {
	const block = 64 << 10
	for range mebibytes(keep) / block {
		kept = append(kept, make([]byte, block))
	}
	for range mebibytes(discard) / block {
		garbage = make([]byte, block)
	}
}

func mebibytes(text string) int {
	n, _ := strconv.Atoi(text)
	return n << 20
}

// serveAllocate responds with the number of collections that its allocations have caused.
func serveAllocate(w http.ResponseWriter, r *http.Request) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	allocate(r.FormValue("keep"), r.FormValue("discard"))
	runtime.ReadMemStats(&after)
	fmt.Fprint(w, after.NumGC-before.NumGC)
}

func serveStarted(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, !started.IsZero()) }
