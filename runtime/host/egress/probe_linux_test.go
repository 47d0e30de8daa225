package egress

import (
	"errors"
	"net"
	"testing"
	"time"
)

func TestServerAcceptsNoConnectionFromAProbe(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	e, _ := loopback(t, l.Addr().String(), Limits{})
	const probes = 20
	stalled := 0 // the kernel completes a handshake after 200 ms, if the test stalls between connect and close
	for range probes {
		began := time.Now()
		if took, err := e.ConnectLatency(t.Context(), l.Addr().String()); err != nil || took <= 0 {
			t.Fatal(took, err)
		}
		if time.Since(began) > 100*time.Millisecond {
			stalled++
		}
	}
	last, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer last.Close()
	for accepted := 0; ; accepted++ {
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
		if c.RemoteAddr().String() == last.LocalAddr().String() {
			if accepted > stalled {
				t.Errorf("the server accepted %d of %d probes", accepted, probes)
			}
			return
		}
	}
}

func TestProbeObeysTheGuard(t *testing.T) {
	e, _ := loopback(t, "127.0.0.1:1", Limits{})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = e.ConnectLatency(t.Context(), l.Addr().String())
	if _, denied := errors.AsType[*DeniedError](err); !denied {
		t.Errorf("got %v, want a denial", err)
	}
}
