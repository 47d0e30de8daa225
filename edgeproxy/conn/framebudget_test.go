package conn

import (
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2"
)

// The refill is for clients that send few requests but occasional pings.
func TestHTTP2FrameRateLimitRefillsOverTime(t *testing.T) {
	var l FrameBudget
	l.init(time.Now().Add(-2 * time.Second))
	equal(t, "all at once", l.spend(frameBudgetBurst), true)
	equal(t, "what came back", l.spend(budgetRefillPerSecond), true)
	equal(t, "more", l.spend(2*budgetRefillPerSecond), false)
	for range 100 {
		l.Refund(frameBudgetBurst)
	}
	equal(t, "a hoard", l.tokens.Load() > maxFrameBudget+frameBudgetBurst, false)
	(*FrameBudget)(nil).Refund(1)
}

func TestClientMayReadLargeFramesInSmallPieces(t *testing.T) {
	const frameBytes, readBytes, updatesPerRead = 64 << 10, 4 << 10, 2
	server, client := net.Pipe()
	go io.Copy(io.Discard, client)
	var budget FrameBudget
	limited := NewBudgetConn(server, time.Minute, &budget, func() {}, true)
	defer limited.Close()

	framer := http2.NewFramer(limited, nil)
	update := frameCost(http2.FrameHeader{Type: http2.FrameWindowUpdate})
	for sent := range 100 {
		if err := framer.WriteData(1, false, make([]byte, frameBytes)); err != nil {
			t.Fatal(err)
		}
		if !budget.spend(frameBytes / readBytes * updatesPerRead * update) {
			t.Fatalf("the window updates for frame %d exhausted the budget", sent)
		}
	}
}
