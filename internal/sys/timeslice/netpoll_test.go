package timeslice

import (
	"os"
	"runtime"
	"sync/atomic"
	"testing"
)

// TestYieldingGuestLetsGoroutinesWithReadyIORun checks that a goroutine whose file is ready runs when a guest yields
// the only CPU. Go's scheduler alone would not notice the file, because the guest is always runnable.
func TestYieldingGuestLetsGoroutinesWithReadyIORun(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	network, err := newNetworkPoller()
	if err != nil {
		t.Fatal(err)
	}
	defer network.close()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	var received atomic.Int64
	go func() {
		for b := make([]byte, 1); ; received.Add(1) {
			if _, err := r.Read(b); err != nil {
				return
			}
		}
	}()
	s := New(1)
	s.network = network
	turn := newTurn(s, "f")
	const messages = 100
	yields := 0
	for sent := int64(1); sent <= messages; sent++ {
		if _, err := w.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}
		for ; received.Load() < sent; yields++ {
			turn.Next(t.Context(), 0)
		}
	}
	if yields > 100*messages { // without the poll, each message takes tens of thousands
		t.Errorf("%d messages were received after %d yields", messages, yields)
	}
}
