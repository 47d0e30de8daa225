package edgeproxy

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

// The gateway's timings are added to the function's own Server-Timing header. The test covers each protocol, for local
// and forwarded requests.
func TestServerTimingIsSentWithFullReceipt(t *testing.T) {
	ca := newCA(t)
	const pause = 20 * time.Millisecond
	local := newLocal(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(pause)
		w.(Reporter).Report(Result{Start: StartWarm})
		w.Header().Set(headerServerTiming, "db;dur=1")
		_, _ = io.WriteString(w, "hello")
	})
	want := map[way]string{
		here:    `^entry;dur=\d+\.\d, run;desc=warm;dur=(\d+\.\d)$`,
		fakeHop: `^entry;dur=\d+\.\d, hop;dur=\d+\.\d, run;desc=warm;dur=(\d+\.\d)$`,
	}
	want[quicHop] = want[fakeHop]
	everyWay(t, func(t *testing.T, version int, how way) {
		p := serving(t, ca, how, local)
		resp, _ := get(t, clientSpeaking(t, p, ca, version), "https://"+testHost+"/")
		got := resp.Header[headerServerTiming]
		if len(got) != 2 || got[0] != "db;dur=1" || !regexp.MustCompile(want[how]).MatchString(got[1]) {
			t.Fatalf("timing %q", got)
		}
		run, err := time.ParseDuration(regexp.MustCompile(want[how]).FindStringSubmatch(got[1])[1] + "ms")
		if err != nil || run < pause {
			t.Errorf("timing %q of a function that pauses for %v", got, pause)
		}
		if _, told := resp.Header[headerHopRunTime]; told {
			t.Error("the client gets what is said between nodes")
		}
	})
	p := serving(t, ca, quicHop, local, func(c *Config) { c.Receipt = ReceiptRegion })
	resp, _ := get(t, client(t, p, ca, true), "https://"+testHost+"/")
	if got := resp.Header[headerServerTiming]; len(got) != 1 || got[0] != "db;dur=1" {
		t.Errorf("a stranger is told %q", got)
	}
}

func TestServerTimingOfRefusalShowsGatewayTime(t *testing.T) {
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops())
	r := request("GET", "/", nil)
	r.Host = "nobody.example.com"
	rec, _ := send(p, r)
	if got := rec.Header().Get(headerServerTiming); !regexp.MustCompile(`^entry;dur=\d+\.\d$`).MatchString(got) {
		t.Errorf("%d, timing %q", rec.Code, got)
	}
}

// queryingLocal is a guest that queries a database before its header, and calls a host after it.
func queryingLocal() *fakeLocal {
	l := newLocal(nil)
	l.handler = func(ctx context.Context, w http.ResponseWriter, r *http.Request) (Result, error) {
		spent := timeline.From(ctx)
		spent.Enter(timeline.Waiting)
		spent.Begin(timeline.SQL, "main").End()
		if r.URL.Path == "/sized" {
			w.Header().Set("Content-Length", "2")
		}
		w.Header().Set("Cache-Control", "public, max-age=60")
		_, _ = io.WriteString(w, "o")
		call := spent.Begin(timeline.Host, "db:5432")
		time.Sleep(2 * slowBody)
		call.End()
		_, _ = io.WriteString(w, "k")
		return Result{Start: StartWarm}, nil
	}
	return l
}

func TestSummaryHasPartsAfterResponseHeader(t *testing.T) {
	ca := newCA(t)
	for _, how := range []way{here, quicHop} {
		summaries := make(chan RequestSummary, 1)
		p := serving(t, ca, how, queryingLocal(), func(c *Config) { c.Observe = func(s RequestSummary) { summaries <- s } })
		for _, path := range []string{"/", "/sized"} {
			resp, _ := get(t, client(t, p, ca, true), "https://"+testHost+path)
			if sent := fmt.Sprint(resp.Header, resp.Trailer); strings.Contains(sent, "main") {
				t.Errorf("%s: the client got %s", how, sent)
			}
			s := <-summaries
			if got := s.Timing(); !strings.Contains(got, ",1,main") || !strings.Contains(got, ",1,db:5432") || strings.Contains(got, "network") != (how == quicHop) {
				t.Errorf("%s%s: %s", how, path, got)
			}
		}
	}
}

func TestOnlyOwnersSeePartsUnlessManifestAsks(t *testing.T) {
	for _, c := range []struct{ asks, owner, called bool }{{}, {asks: true}, {owner: true}, {asks: true, called: true}} {
		w := newWorld("fra-1")
		m := &w.view.Load().Desired.Functions["hello"].Live.Manifest
		m.ServerTiming, m.Cache.Enabled = c.asks, true
		p := newProxy(t, w, "fra-1", queryingLocal(), newHops())
		r, first := request("GET", "/", nil), httptest.NewRecorder()
		if c.called {
			r = r.WithContext(perigee.WithCall(r.Context(), 1, "front"))
		}
		p.ServeFunction(first, r, Target{Function: "hello", Authorized: c.owner})
		h := first.Header()
		if strings.Contains(h.Get(headerServerTiming), `sql;desc="sql main (1)";dur=`) != (c.asks && !c.called) || strings.Contains(h.Get(HeaderTiming), "main") != c.owner {
			t.Errorf("%+v: %v", c, h)
		}
		if hit, _ := send(p, request("GET", "/", nil)); !c.called && strings.Contains(fmt.Sprint(hit.Header()), "main") {
			t.Errorf("%+v: the cache has kept the parts: %v", c, hit.Header())
		}
	}
}

func TestTimeOnPeerWithoutPartsIsUnexplained(t *testing.T) {
	now := time.Now()
	for want, timing := range map[string]serverTiming{
		"other,7000 network,3000": {attemptStart: now, workerTime: 6 * time.Millisecond, relayed: true}, // an earlier release
		"other,9000 gateway,1000": {unanswered: 9 * time.Millisecond},
	} {
		v := &requestState{startedAt: now, timing: timing, runLocation: ranOnPeer, receipt: Receipt{Hop: 9 * time.Millisecond}}
		if got := timeline.Encode(v.breakdown(10 * time.Millisecond).parts(10 * time.Millisecond)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
