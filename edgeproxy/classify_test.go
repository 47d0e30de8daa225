package edgeproxy

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

func TestOutcomeIsTheSameAcrossAHop(t *testing.T) {
	for name, c := range map[string]struct {
		sent   int           // the status that the function sends, if any
		aborts bool          // it then panics like a reverse proxy
		leaves time.Duration // but first waits this long, until the client leaves
		want   reqctx.Outcome
		status int
	}{
		"a missing page":    {sent: 404, want: reqctx.Served, status: 404},
		"an error":          {sent: 503, want: reqctx.Failed, status: 503},
		"a rate limit":      {sent: 429, want: reqctx.Refused, status: 429},
		"an early abort":    {aborts: true, want: reqctx.Failed, status: 502},
		"a late abort":      {sent: 200, aborts: true, want: reqctx.BrokenOff, status: 200},
		"a canceled search": {aborts: true, leaves: time.Second / 2, want: reqctx.Canceled, status: 499},
		"a hang":            {aborts: true, leaves: 3 * time.Second, want: reqctx.Abandoned, status: 499},
		"a closed tab":      {sent: 200, aborts: true, leaves: 3 * time.Second, want: reqctx.Canceled, status: 200},
	} {
		for _, entry := range []string{"fra-1", "syd-1"} {
			synctest.Test(t, func(t *testing.T) {
				local := newLocal(func(w http.ResponseWriter, r *http.Request) {
					if c.sent != 0 {
						w.WriteHeader(c.sent)
					}
					if c.leaves > 0 {
						<-r.Context().Done()
					}
					if c.aborts {
						panic(http.ErrAbortHandler)
					}
				})
				w, mesh := newWorld("fra-1", "syd-1:absent"), newMesh()
				w.change(func(m *perigee.Manifest) { m.Limits.Timeout = perigee.Duration(time.Minute) })
				mesh.add("fra-1", newProxy(t, w, "fra-1", local, mesh))
				var got RequestSummary
				p := newProxy(t, w, entry, local, mesh, func(cfg *Config) { cfg.Observe = func(s RequestSummary) { got = s } })

				ctx, leave := context.WithCancel(t.Context())
				defer leave()
				if c.leaves > 0 {
					time.AfterFunc(c.leaves, leave)
				}
				send(p, request("GET", "/", nil).WithContext(ctx))
				mesh.wg.Wait()

				blamesFunction := c.aborts && c.leaves == 0
				if got.Outcome != c.want || got.Status != c.status || got.Node != "fra-1" || (got.Failure != nil) != blamesFunction {
					t.Errorf("%s at %s: got %+v, %+v", name, entry, got, got.Failure)
				}
				equal(t, name+": runs", local.runs.Load(), 1)
			})
		}
	}
}

func TestBrokenResponseKeepsItsCause(t *testing.T) {
	local := newLocal(nil)
	local.handler = func(_ context.Context, w http.ResponseWriter, r *http.Request) (Result, error) {
		if r.URL.RawQuery == "sized" {
			w.Header().Set("Content-Length", "100")
		}
		_, _ = io.WriteString(w, "half")
		w.Header().Set(http.TrailerPrefix+"Invalid", "\n")
		switch r.URL.Path {
		case "/exception":
			return Result{Exception: "no cart\n"}, &GuestError{Kind: FaultTrap}
		case "/memory":
			return Result{}, &GuestError{Kind: FaultMemory, Detail: " 1 GiB\n"}
		}
		panic(http.ErrAbortHandler)
	}

	ca := newCA(t)
	for how, nodes := range map[way][]string{here: {entryID}, quicHop: {entryID + ":absent", workerID}} {
		w, summaries := newWorld(nodes...), make(chan RequestSummary, 1)
		w.change(func(m *perigee.Manifest) { m.Cache.Enabled = true })
		p, _ := servingIn(t, w, ca, how, local, func(c *Config) { c.Observe = func(s RequestSummary) { summaries <- s } })

		for _, method := range []string{"GET", "POST"} { // through the cache, and past it
			for _, target := range []string{"/exception", "/memory", "/aborted", "/exception?sized", "/aborted?sized"} {
				_, aborted := send(p, request(method, target, nil))
				s := <-summaries
				if !aborted || s.Outcome != reqctx.BrokenOff || s.Failure == nil || !strings.HasPrefix(target, "/"+s.Failure.Cause) {
					t.Errorf("%s, %s %s: aborted %v, outcome %v, failure %+v", how, method, target, aborted, s.Outcome, s.Failure)
				}
			}
		}
	}
}

// stalledClient is the response writer for a client that is connected but has stopped reading.
type stalledClient struct{ http.ResponseWriter }

func (stalledClient) Write([]byte) (int, error) { return 0, context.DeadlineExceeded }

func TestStalledClientDoesNotCountAgainstFunction(t *testing.T) {
	local := newLocal(func(w http.ResponseWriter, _ *http.Request) {
		if _, err := io.WriteString(w, "page"); err != nil {
			panic(http.ErrAbortHandler)
		}
	})
	var got RequestSummary
	p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops(), func(c *Config) { c.Observe = func(s RequestSummary) { got = s } })

	send(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.ServeHTTP(stalledClient{w}, r) }), request("GET", "/", nil))
	if got.Outcome != reqctx.Canceled || got.Failure != nil {
		t.Errorf("got %v, %+v", got.Outcome, got.Failure)
	}
}
