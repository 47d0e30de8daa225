package heap

import (
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

func TestLimitLetsAHeapOfPointersDouble(t *testing.T) {
	const size = 1 << 30
	if got := (usage{live: size, overhead: size, scanned: size}).leastLimit(); got < 3*size {
		t.Errorf("with pointers and stacks, the limit is %d MiB", got>>20)
	}
	if got := (usage{live: size}).leastLimit(); got < size/4*5 || got > size/3*4 {
		t.Errorf("with buffers, the limit is %d MiB", got>>20)
	}
}

func TestLimitFollowsTheLiveHeap(t *testing.T) {
	// The limit lasts for the life of a process.
	if os.Getenv("HEAP_TEST_CHILD") == "" {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "HEAP_TEST_CHILD=1", "GOMEMLIMIT=1GiB")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}

	const target = 64 << 20
	await := func(what string, ok func(limit int64) bool) {
		for deadline := time.Now().Add(time.Minute); !ok(debug.SetMemoryLimit(-1)); runtime.GC() {
			if time.Now().After(deadline) {
				t.Fatalf("%s: the limit is %d", what, debug.SetMemoryLimit(-1))
			}
		}
	}
	Limit(target)
	await("with GOMEMLIMIT", func(limit int64) bool { return limit == 1<<30 })

	t.Setenv("GOMEMLIMIT", "")
	Limit(target)
	live := make([]byte, 4*target)
	await("with a larger heap", func(limit int64) bool { return limit >= 5*target })
	runtime.KeepAlive(live)
	await("afterwards", func(limit int64) bool { return limit == target })
}
