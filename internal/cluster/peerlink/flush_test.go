package peerlink

import (
	"testing"
	"time"
)

func TestFlushWaitsUntilTheGatewayHasReadItsResponse(t *testing.T) {
	connected(t, 1, func(t *testing.T, _ *lossyWorld, a, b *Link) {
		resp, err := a.RoundTripHop("b", request(t, "POST", "http://f/", "last words"))
		if err != nil {
			t.Fatal(err)
		}
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			b.Flush(t.Context())
			b.Disconnect("a")
		}()
		select {
		case <-closed:
			t.Error("the worker has not waited for the slow client")
		case <-time.After(10 * time.Second):
		}
		if got := readBody(t, resp); got != "last words" {
			t.Errorf("the response is %q", got)
		}
		select {
		case <-closed:
		case <-time.After(time.Second):
			t.Error("the worker is still waiting")
		}
	})
}

func TestFlushGivesUpOnASilentGateway(t *testing.T) {
	connected(t, 0, func(t *testing.T, w *lossyWorld, _, b *Link) {
		w.deaf.Store(true)
		began := time.Now()
		b.Flush(t.Context())
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

func TestFlushAfterAHandoverKeepsRequestsOffTheOldConnection(t *testing.T) {
	connected(t, 0, func(t *testing.T, _ *lossyWorld, a, b *Link) {
		old := a.conns.connsToNode("b")[0]
		b.AnnounceHandover()
		b.Flush(t.Context())
		if old.alive() {
			t.Error("the gateway's next request could cross the close")
		}
	})
}
