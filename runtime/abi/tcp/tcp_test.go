package tcp

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
)

func TestResidentSetReclaimsOnlySocketsThatThePeerHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set := NewSet(func(_ context.Context, address string) (net.Conn, error) {
			conn, peer := net.Pipe()
			if address == "ended" {
				peer.Close()
			}
			return conn, nil
		}, func(int64) bool { return true })
		defer set.Close()

		var reportedFull bool
		set.OnOpen = func(full bool) { reportedFull = full }
		open := func(address string, wantFull bool) *Socket {
			t.Helper()
			s := set.Open(t.Context(), address)
			synctest.Wait()
			if _, err := s.Settled(); (err != nil) != wantFull || reportedFull != wantFull {
				t.Fatalf("%s: error %v, full %v", address, err, reportedFull)
			}
			return s
		}

		first := open("ended", false)
		for range MaxOpen {
			open("ended", false)
			open("alive", false)
		}
		open("alive", true)
		if _, err := first.Write([]byte("x")); err == nil {
			t.Error("a reclaimed socket accepted a write")
		}
	})
}
