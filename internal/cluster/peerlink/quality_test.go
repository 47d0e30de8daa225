package peerlink

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// qualityOf waits for the counters to be collected, and returns their sum.
func qualityOf(links ...*Link) (sum Quality) {
	time.Sleep(6 * time.Second)
	for _, l := range links {
		for _, q := range l.Quality() {
			sum.add(q)
		}
	}
	return sum
}

func TestQualityCountsResponsesThatPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		a, _ := w.start("a")
		b, _ := w.start("b", servesBytes, func(c *Config) { c.MaxPeers = 2 }) // allows no spares
		w.loseFrom(0.03, "b")
		traffic{perSecond: 20, down: 40_000, control: true}.run(a, 2*time.Second)
		if q := qualityOf(b); q.Exchanges != 40 || q.Slow < 20 || q.PacketsLost < q.PacketsSent/100 {
			t.Errorf("got %+v, want 40 exchanges, most of them slow, and lost packets", q)
		}

		time.Sleep(2 * qualityPeriod)
		if q := qualityOf(b); q.Slow > 0 {
			t.Errorf("a minute later: %+v", q)
		}
	})
}

func TestQualityCountsTimeoutsOfLivePeersOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, _ := w.pair(t, func(rw http.ResponseWriter, r *http.Request) {
			time.Sleep(2 * time.Second)
			accepting(rw, r)
		})
		for _, dead := range []bool{false, true} {
			w.cut.Store(dead)
			time.Sleep(time.Second)
			hopCode(t, a, "b")
			if q := qualityOf(a); q.Slow != 1 {
				t.Errorf("peer is dead: %t; got %+v, want one slow exchange in all", dead, q)
			}
		}
	})
}

func TestQualityIgnoresSlowFunctionsAndClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newWorld(t).pair(t, func(w http.ResponseWriter, _ *http.Request) {
			w.(Responder).Accept(perigee.Load{Slots: 1})
			time.Sleep(5 * time.Second)
			_, _ = w.Write(make([]byte, 3<<20))
		})
		resp, err := a.RoundTripHop("b", request(t, "GET", "http://f/", ""))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		readBody(t, resp)

		if q := qualityOf(a, b); q.Exchanges != 2 || q.Slow > 0 {
			t.Errorf("got %+v, want one exchange at each end and none slow", q)
		}
	})
}
