package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

func (w *world) setPrimary(id perigee.NodeID) {
	v := w.view.Load()
	d := *v.Desired
	d.Primaries = map[string][]*perigee.Primary{"hello": {{Node: id}}}
	w.view.Store(&perigee.View{Desired: &d, Observed: v.Observed})
}

func TestRequestLeavesAReplacedPrimaryOnlyIfThatHasFailed(t *testing.T) {
	for _, c := range []struct {
		method string
		state  perigee.NodeState
		want   string
	}{
		{"GET", perigee.NodeAlive, "200 [syd-1]"},
		{"GET", perigee.NodeSuspect, "200 [syd-1 fra-1]"},
		{"POST", perigee.NodeSuspect, "502 [syd-1]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := near()
			w.change(func(m *perigee.Manifest) { m.Isolation = "single" })
			w.setPrimary("syd-1")
			h := newHops().on("fra-1", answers("new")).on("syd-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
				w.setPrimary("fra-1")
				w.changeNode("syd-1", func(p *perigee.Peer) { p.State = c.state })
				select {
				case <-r.Context().Done():
					return nil, perigee.Load{}, context.Canceled
				case <-time.After(5 * time.Second):
					return answers("old")(r)
				}
			})
			rec, _ := send(newProxy(t, w, "wdc-1", failing(errors.New("never here")), h), request(c.method, "/", nil))
			equal(t, fmt.Sprint(c.method, " on a node that is ", c.state), fmt.Sprint(rec.Code, h.tried()), c.want)
		})
	}
}

func TestOverloadedSingleInstanceGives503AndCostsATriggerNoAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := near()
		w.change(func(m *perigee.Manifest) { m.Isolation = "single" })
		w.setPrimary("fra-1")
		h := newHops().on("fra-1", func(*http.Request) (*http.Response, perigee.Load, error) {
			return nil, perigee.Load{}, &perigee.HopError{Node: "fra-1", Code: perigee.RefusedOverloaded, Limit: LimitNodeProcessor}
		})
		rec := httptest.NewRecorder()
		overloaded := newProxy(t, w, "wdc-1", failing(errors.New("never here")), h).ServeFunction(rec, request("POST", "/", nil), Target{Function: "hello"})
		if !overloaded || rec.Code != http.StatusServiceUnavailable || rec.Header().Get("Retry-After") == "" || !strings.Contains(rec.Body.String(), "single instance") {
			t.Errorf("overloaded = %v with %d %v %s", overloaded, rec.Code, rec.Header(), rec.Body)
		}
	})
}

// cleanlyEndingHops ends every response body without an error. So does a worker that is quicker to notice a cancellation than
// the gateway's reader.
type cleanlyEndingHops struct{ Hops }

func (h cleanlyEndingHops) RoundTrip(ctx context.Context, node perigee.NodeID, r *http.Request) (*http.Response, perigee.Load, error) {
	resp, load, err := h.Hops.RoundTrip(ctx, node, r)
	if err == nil {
		resp.Body = cleanlyEndingBody{resp.Body}
	}
	return resp, load, err
}

type cleanlyEndingBody struct{ io.ReadCloser }

func (b cleanlyEndingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		err = io.EOF
	}
	return n, err
}

func TestSocketOnLostNodeIsClosedWithRestartCode(t *testing.T) {
	single := func(m *perigee.Manifest) { m.Isolation = "single" }
	objects := func(m *perigee.Manifest) { m.Objects = map[string]perigee.ObjectClass{"Room": {}} }
	for name, c := range map[string]struct {
		manifest func(*perigee.Manifest)
		primary  perigee.NodeID
		state    perigee.NodeState
		cleanEnd bool
	}{
		"single instance":          {single, workerID, perigee.NodeSuspect, false},
		"stream ends cleanly":      {single, workerID, perigee.NodeSuspect, true},
		"Worker on the primary":    {objects, workerID, perigee.NodeSuspect, false},
		"Worker on the other node": {objects, entryID, perigee.NodeDead, false},
	} {
		for version := 1; version <= 3; version++ {
			t.Run(fmt.Sprintf("%s, h%d", name, version), func(t *testing.T) {
				w, ca := newWorld(entryID+":absent", workerID), newCA(t)
				w.change(c.manifest)
				w.setPrimary(c.primary)
				entry, _ := servingIn(t, w, ca, quicHop, wsLocal(), func(cfg *Config) {
					if c.cleanEnd {
						cfg.Hops = cleanlyEndingHops{cfg.Hops}
					}
				})
				ws, _ := openWS(t, entry, ca, version)
				if _, err := ws.Write(frame(opText, "hello", true)); err != nil {
					t.Fatal(err)
				}
				if _, payload, err := readFrame(ws); payload != "hello" {
					t.Fatalf("got %q, %v", payload, err)
				}
				w.setPrimary(entryID)
				w.changeNode(workerID, func(p *perigee.Peer) { p.State = c.state })
				if op, payload, err := readFrame(ws); op != opClose || payload != string(restartFrame[2:]) {
					t.Errorf("got frame %d with %q, %v", op, payload, err)
				}
			})
		}
	}
}

func TestSuspicionAloneKeepsSocketsOfNodeThatWasNotPrimary(t *testing.T) {
	w := near()
	w.setPrimary("fra-1")
	w.changeNode("syd-1", func(p *perigee.Peer) { p.State = perigee.NodeSuspect })
	equal(t, "lost", primaryKey{function: "hello", node: "syd-1"}.isLost(w.view.Load(), false), false)

	w.changeNode("syd-1", func(p *perigee.Peer) { p.State = perigee.NodeDead })
	equal(t, "lost while it may return", primaryKey{function: "hello", node: "syd-1"}.isLost(w.view.Load(), true), false)
}

func TestExplainNamesThePrimaryOfASingleInstance(t *testing.T) {
	w := newWorld("syd-1", "fra-1")
	w.change(func(m *perigee.Manifest) { m.Isolation = "single" })
	p := newProxy(t, w, "syd-1", newLocal(nil), newHops(), withoutLog)
	fn := w.view.Load().Desired.Functions["hello"]
	if report, _ := p.ExplainHTTP(fn, "", SteeringOptions{}, request("GET", "/", nil)); report.Refusal == nil || len(report.Candidates) > 0 {
		t.Errorf("without a primary: %+v", report)
	}
	w.setPrimary("fra-1")
	if report, _ := p.ExplainHTTP(fn, "", SteeringOptions{}, request("GET", "/", nil)); len(report.Candidates) != 1 || report.Candidates[0].Node != "fra-1" {
		t.Errorf("with the primary on fra-1: %+v", report)
	}
}
