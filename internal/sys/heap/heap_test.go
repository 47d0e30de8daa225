package heap

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
)

func TestGOGCIsRaisedOnlyWhileHeapIsSmall(t *testing.T) {
	for _, c := range []struct {
		floor, live uint64
		want        int
	}{
		{16 << 20, 0, 1000},
		{16 << 20, 1 << 20, 1000},
		{16 << 20, 4 << 20, 400},
		{16 << 20, 16 << 20, 100},
		{16 << 20, 1 << 30, 100},
	} {
		if got := gcPercentFor(c.floor, c.live); got != c.want {
			t.Errorf("percent(%d, %d) = %d, want %d", c.floor, c.live, got, c.want)
		}
	}
}

var kept []byte

// A large heap must still be collected when it has doubled.
func TestMinimumHeapSizeReducesGarbageCollections(t *testing.T) {
	before := heapGoal()
	f := &gcTuner{minGrowthBytes: 64 << 20, gcPercent: defaultGCPercent}
	adjustGCPercent(f)
	defer f.stop()
	settle(t, 1000)
	if after := heapGoal(); after < 3*before {
		t.Errorf("the heap grows to %d bytes with a floor, and to %d without", after, before)
	}
	kept = make([]byte, 128<<20)
	defer func() { kept = nil }()
	settle(t, defaultGCPercent)
}

func TestBurstEndsWithTheDefaultSetting(t *testing.T) {
	t.Setenv("GOGC", "")
	stop := TuneForBurst()
	kept = make([]byte, burstGrowthBytes/4)
	settle(t, 400)
	stop()

	// A tuner that went on would raise the percentage for this smaller heap.
	kept = nil
	for range 20 {
		settle(t, defaultGCPercent)
	}
}

func TestBurstKeepsTheUsersSetting(t *testing.T) {
	t.Setenv("GOGC", "50")
	defer debug.SetGCPercent(debug.SetGCPercent(50))
	stop := TuneForBurst()
	settle(t, 50)
	stop()
	settle(t, 50)
}

// settle runs collections until the GC percentage has the expected value, within the tolerance of gcPercentDiffers.
func settle(t *testing.T, want int) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		runtime.GC()
		// Reading the value with debug.SetGCPercent could undo a concurrent adjustment.
		percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(percent)
		p := int(percent[0].Value.Uint64())
		if !gcPercentDiffers(p, want) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the percentage is %d, want %d", p, want)
		}
	}
}

// heapGoal returns the heap size at which the next collection ends. Unlike a count of collections, it does not depend on
// how much CPU time the collector gets.
func heapGoal() uint64 {
	runtime.GC()
	goal := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}}
	metrics.Read(goal)
	return goal[0].Value.Uint64()
}
