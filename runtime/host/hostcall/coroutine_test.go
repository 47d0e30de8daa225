package hostcall

import (
	"runtime"
	"testing"
)

func TestDecompressionContinuesAfterGuestGetsItsOwnThread(t *testing.T) {
	g, text := newGuest(t), randomBytes(1000)
	handle := g.must("codec.decompress", formatGzip, object{})
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	got, _ := g.pump(handle, g.compress(formatGzip, text), 100, flushFinish)
	wantBytes(t, "output", got, text)
}

func TestStoppedCoroutineReturnsEvenIfItYieldsAgain(t *testing.T) {
	returned := false
	next, stop := pull(func(yield func(int) bool) { returned = !yield(1) && !yield(2) })
	next()
	stop()
	if v, ok := next(); ok || !returned {
		t.Errorf("after stop, next returned %d, %t; the sequence has returned: %t", v, ok, returned)
	}
}

func TestPanicOfCoroutineReachesItsCaller(t *testing.T) {
	next, stop := pull(func(func(int) bool) { panic("broken") })
	defer stop()
	defer func() {
		if got := recover(); got != "broken" {
			t.Errorf("recovered %v", got)
		}
	}()
	next()
}
