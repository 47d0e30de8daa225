package peerlink

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestPrimedConnectionNeedsNeitherHandshakeNorSlowStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		gateway, _ := w.start("a")
		w.start("b")
		w.start("c")
		echo := func(to perigee.NodeID) time.Duration {
			began := time.Now()
			resp, err := gateway.RoundTripHop(to, request(t, "POST", "http://f/"+string(to), strings.Repeat("x", 300_000)))
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if _, err := io.Copy(io.Discard, resp.Body); err != nil {
				t.Fatal(err)
			}
			return time.Since(began)
		}
		if err := gateway.PrimeHops(t.Context(), "b"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Minute)
		if primed, cold := echo("b"), echo("c"); primed > 5*oneWay || primed > cold/2 {
			t.Errorf("the first request took %v, and %v without priming", primed, cold)
		}
		began := time.Now()
		if err := gateway.PrimeHops(t.Context(), "b"); err != nil || time.Since(began) > 0 {
			t.Errorf("priming a warm connection took %v: %v", time.Since(began), err)
		}
	})
}

func TestMinRTTIsThatOfThePathAfterABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		gateway, _ := w.start("a")
		w.start("b")
		if rtt, ok := gateway.MinRTT("b"); ok {
			t.Errorf("got %v without a connection", rtt)
		}

		if err := gateway.PrimeHops(t.Context(), "b"); err != nil {
			t.Fatal(err)
		}
		if rtt, ok := gateway.MinRTT("b"); !ok || (rtt-2*oneWay).Abs() > 5*time.Millisecond {
			t.Errorf("got %v, %t, want %v", rtt, ok, 2*oneWay)
		}
	})
}
