package peerlink

import (
	"errors"
	"io"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// openQuiet starts a request that stays open without traffic. The channel gets the time at which it fails.
func (w *wan) openQuiet(from *Link, to perigee.NodeID) <-chan time.Time {
	body, upload := io.Pipe()
	w.t.Cleanup(func() { _ = upload.Close() })
	r := request(w.t, "POST", "http://f/quiet", "")
	r.Body, r.ContentLength = body, -1
	resp, err := from.RoundTripHop(to, r)
	if err != nil {
		w.t.Fatal(err)
	}

	ended := make(chan time.Time, 1)
	go func() {
		_, _ = io.Copy(io.Discard, resp.Body)
		ended <- time.Now()
	}()
	return ended
}

func TestOpenExchangesOutlastShortOutage(t *testing.T) {
	for name, outage := range map[string]func(*wan){
		"of the node":         func(w *wan) { w.cut("b", "a", "r") },
		"of a node held dead": func(w *wan) { w.cut("b", "a", "r"); w.declareDead("b") },
		"with a detour":       func(w *wan) { w.cut("b", "a") },
		"of the way back":     func(w *wan) { w.cutOneWay("b", "a") },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *wan) {
				a, _, _ := w.triangle()
				w.heal()
				check := w.openEcho(a, "b")
				call := func() error { return controlCall(t, a, request(t, "POST", "http://b/call", "x")) }
				if err := call(); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)

				outage(w)
				time.AfterFunc(4*time.Second, w.heal)
				called := make(chan error)
				go func() { called <- call() }()
				_, _, posted := w.post(a, "b")
				time.Sleep(2 * SilenceLimit)
				if err := errors.Join(posted, <-called, check()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func controlCall(t *testing.T, from *Link, r *http.Request) error {
	resp, err := from.Control("b").RoundTrip(r)
	if err == nil {
		readBody(t, resp)
	}
	return err
}

func TestAcceptedRequestEndsWhenItsWorkerIsGone(t *testing.T) {
	for name, c := range map[string]struct {
		afterCrash       func(*wan)
		earliest, latest time.Duration
		gone             bool
	}{
		"dead":        {func(w *wan) { w.declareDead("b") }, SilenceLimit, 8 * time.Second, true},
		"restarted":   {func(w *wan) { w.heal(); w.start("b") }, 0, 3 * time.Second, false},
		"only silent": {func(*wan) {}, 15 * time.Second, 17 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *wan) {
				a, _ := w.start("a")
				_, stop := w.start("b")
				ended := w.openQuiet(a, "b")

				crashed := time.Now()
				w.cut("a", "b")
				stop()
				c.afterCrash(w)
				if a.Gone("b") {
					t.Error("the worker is gone immediately")
				}
				if took := (<-ended).Sub(crashed); took < c.earliest || took > c.latest {
					t.Errorf("the request ended after %v, want %v to %v", took, c.earliest, c.latest)
				}
				time.Sleep(time.Second)
				if a.Gone("b") != c.gone {
					t.Errorf("gone: %t, want %t", a.Gone("b"), c.gone)
				}
			})
		})
	}
}

func TestRepeatableExchangesLeaveBrokenPathForDetour(t *testing.T) {
	for name, send := range map[string]func(*testing.T, *Link) error{
		"control call": func(t *testing.T, a *Link) error {
			return controlCall(t, a, request(t, "POST", "http://b/", "x").WithContext(reqctx.WithRetry(t.Context())))
		},
		"GET to the only candidate": func(t *testing.T, a *Link) error {
			resp, err := a.RoundTripHop("b", request(t, "GET", "http://f/", "").WithContext(WithoutAcceptTimeout(t.Context())))
			if err == nil {
				readBody(t, resp)
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *wan) {
				a, _, _ := w.triangle()
				w.heal()
				time.Sleep(2 * time.Second)
				if err := send(t, a); err != nil {
					t.Fatal(err)
				}

				w.cut("a", "b")
				began := time.Now()
				if err := send(t, a); err == nil || time.Since(began) > 4*time.Second {
					t.Errorf("got %v after %v, want an error within 4s", err, time.Since(began))
				}
				if err := send(t, a); err != nil {
					t.Errorf("second attempt: %v", err)
				}
			})
		})
	}
}

func TestPacketsFromBeforeCrashDoNotDelayFailover(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _ := w.start("a")
		w.start("b")
		hopCode(t, a, "b")
		earlier := request(t, "GET", "http://f/", "")
		go func() {
			resp, err := a.RoundTripHop("b", earlier)
			if err != nil {
				t.Errorf("the request before the crash: %v", err)
				return
			}
			resp.Body.Close()
		}()
		time.Sleep(oneWay + 5*ms) // the response is on its way

		w.cut("a", "b")
		if code, took := hopCode(t, a, "b"); code != perigee.RefusedSilent || took > 350*ms {
			t.Errorf("got %q after %v, want silent after the accept timeout", code, took)
		}
	})
}

func TestBusyDetourOutlastsLateProbes(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _, _ := w.triangle()
		w.expectPath(a, "b", "r", 160*ms)

		a.routes.with("b", func(r *route) { r.answeredAt = time.Now().Add(-2 * routeLifetime) })
		a.routes.maintain(time.Now(), nil)
		if len(a.Detours()) != 1 {
			t.Error("the detour has ended although it carries packets")
		}

		w.cut("r", "b")
		time.Sleep(routeLifetime + time.Second)
		if len(a.Detours()) != 0 {
			t.Error("the detour continues although it is silent")
		}
	})
}

func TestRetiredTunnelStaysOpenForItsConnections(t *testing.T) {
	m := newMesh(t)
	a, fence, _ := m.fenced("a", nil)
	b, _, _ := m.fenced("b", nil)
	fence.up.Store(true)
	raw, err := a.DialRaw(t.Context(), b.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()

	c := raw.(*rawConn).conn
	c.retire()
	a.closeIdleTunnels(time.Now().Add(2 * a.cfg.DialTimeout))
	if isClosed(tunnelOf(c.quicConn).done) {
		t.Error("the tunnel was closed under an open stream")
	}
}

func TestReconnectDialsSilentPeerInBackground(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _ := w.start("a")
		w.start("b")
		hopCode(t, a, "b")
		time.Sleep(time.Second)

		w.cut("a", "b")
		hopCode(t, a, "b")
		w.heal()
		if a.Reconnect("b") {
			t.Error("the silent connection still counts")
		}
		time.Sleep(time.Second)
		if !a.Reconnect("b") {
			t.Error("no connection was dialed")
		}
	})
}

// expiringReader returns its data together with a timeout, as a QUIC stream does when its deadline passes between two frames.
type expiringReader struct{ expired bool }

func (r *expiringReader) Read(p []byte) (int, error) {
	if !r.expired {
		return copy(p, "rest"), io.EOF
	}
	return copy(p, "first "), os.ErrDeadlineExceeded
}

func TestTimeoutThatArrivesWithReplyDoesNotCutResponse(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _ := w.start("a")
		w.start("b")
		x, err := a.startForward("b", request(t, "GET", "http://f/", ""))
		if err != nil {
			t.Fatal(err)
		}
		defer x.abort(ResetNone)
		source := &expiringReader{expired: true}
		x.frames = newFrameReader(source)

		if x.peekUntil(time.Now()) {
			t.Error("the reply was not noticed")
		}
		source.expired = false
		if got, err := io.ReadAll(x.frames.br); string(got) != "first rest" || err != nil {
			t.Errorf("got %q, %v", got, err)
		}
	})
}
