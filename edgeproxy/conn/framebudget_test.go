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

func TestFrameScannerFindsSameFramesAtAnyChunkSize(t *testing.T) {
	stream := "\x00\x00\x02\x00\x01\x00\x00\x00\x01ab" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00" + "\x00\x00\x08\x06\x00\x00\x00\x00\x0012345678"
	for size := 1; size <= len(stream); size++ {
		var w frameScanner
		var kinds []http2.FrameType
		for at := 0; at < len(stream); at += size {
			w.scan([]byte(stream[at:min(len(stream), at+size)]), func(f http2.FrameHeader) { kinds = append(kinds, f.Type) })
		}
		if len(kinds) != 3 || kinds[0] != http2.FrameData || kinds[1] != http2.FrameSettings || kinds[2] != http2.FramePing {
			t.Errorf("in pieces of %d: %v", size, kinds)
		}
	}
}
