package edgeproxy

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/placement"
)

var helloKey = bookmark.KeyOf("hello")

// writingLocal answers with the position that its reads must see and with its cookies. At /write it writes before its header,
// and at /stream after it.
type writingLocal struct{ replayingLocal }

func (writingLocal) Invoke(ctx context.Context, _ *perigee.Function, _ perigee.RevisionID, w http.ResponseWriter, r *http.Request) (Result, error) {
	related := bookmark.From(ctx)
	required, _ := related.Required(helloKey)
	switch r.URL.Path {
	case "/write":
		related.Add(bookmark.Written, helloKey, bookmark.Position{Group: 1, Index: 7})
		w.Header().Set("Set-Cookie", "own=1")
	case "/stream":
		w.(Reporter).Report(Result{Fuel: 1, Partial: true})
		defer related.Add(bookmark.Written, helloKey, bookmark.Position{Group: 1, Index: 8})
	default:
		w.Header().Set("Cache-Control", "public, max-age=60")
	}
	_, err := fmt.Fprintf(w, "%v %q", required, r.Header["Cookie"])
	return Result{Start: StartWarm}, err
}

// newWritingGateway returns the gateway in Sydney for a function that runs in a region.
func newWritingGateway(t *testing.T, region string, change func(*perigee.Manifest)) *Proxy {
	return newGatewayFor(t, writingLocal{}, region, change)
}

func newGatewayFor(t *testing.T, local Local, region string, change func(*perigee.Manifest)) *Proxy {
	w := newWorld("syd-1", "fra-1")
	v := w.view.Load()
	fn, live := *v.Desired.Functions["hello"], *v.Desired.Functions["hello"].Live
	live.Manifest.Placement.Pin, fn.Live = []string{region}, &live
	change(&live.Manifest)
	w.set(v.Observed.Nodes, &fn)
	mesh := newMesh()
	mesh.add("fra-1", newProxy(t, w, "fra-1", local, mesh))
	return newProxy(t, w, "syd-1", local, mesh)
}

func TestCookieCarriesWritesToTheNextRequest(t *testing.T) {
	name, unknown := bookmarkCookiePrefix+helloKey.String(), bookmark.Unknown.String()
	for _, region := range []string{"syd", "fra"} {
		gateway := newWritingGateway(t, region, func(m *perigee.Manifest) { m.ReadsCookie = true })
		for _, c := range []struct{ method, path, cookie, body, sets string }{
			{"GET", "/", "a=1;b=2", `0-0 ["a=1;b=2"]`, ""},
			{"POST", "/", "", `0-0 []`, ""},
			{"POST", "/write", "", `0-0 []`, "own=1 0, " + name + "=1-7 10"},
			{"GET", "/", "a=1; " + name + "=1-7; b=2", `1-7 ["a=1; b=2"]`, ""},
			{"GET", "/", bookmarkCookiePrefix + bookmark.KeyOf("other").String() + "=1-7", `0-0 []`, ""},
			{"POST", "/write", name + "=forged", unknown + ` []`, "own=1 0, " + name + "=1-7 10"},
			{"GET", "/", bookmarkCookiePrefix + "\x7f;;", unknown + ` []`, ""},
			{"POST", "/stream", "", `0-0 []`, bookmarkCookiePrefix + "00000000=" + unknown + " 30"},
		} {
			r := request(c.method, c.path, nil)
			r.Header.Set(headerHopBookmarks, helloKey.String()+"=9-9")
			if c.cookie != "" {
				r.Header.Set("Cookie", c.cookie)
			}
			out, _ := send(gateway, r)
			var sets []string
			for _, cookie := range out.Result().Cookies() {
				sets = append(sets, fmt.Sprintf("%s=%s %d", cookie.Name, cookie.Value, cookie.MaxAge))
			}
			if out.Body.String() != c.body || strings.Join(sets, ", ") != c.sets || out.Header().Get(headerHopBookmarks) != "" {
				t.Errorf("%s %s in %s with %q: %d %s, %q; want %s, %q", c.method, c.path, region, c.cookie, out.Code, out.Body, sets, c.body, c.sets)
			}
		}
	}
}

func TestFunctionWithoutReadsCookieGetsNone(t *testing.T) {
	out, _ := send(newWritingGateway(t, "fra", func(*perigee.Manifest) {}), request("POST", "/write", nil))
	if got := out.Header()["Set-Cookie"]; len(got) != 1 {
		t.Errorf("the cookies are %q", got)
	}
}

func TestCookieBypassesTheCache(t *testing.T) {
	gateway := newWritingGateway(t, "syd", func(m *perigee.Manifest) {
		m.ReadsCookie, m.Cache.Enabled, m.Cache.Cookies = true, true, perigee.CookiesStrip
	})
	for _, c := range []struct{ cookie, body, status string }{
		{"a=1", "0-0 []", "miss"},
		{bookmarkCookiePrefix + helloKey.String() + "=1-7", "1-7 []", "bookmark"},
		{"a=1", "0-0 []", "hit"},
	} {
		r := request("GET", "/", nil)
		r.Header.Set("Cookie", c.cookie)
		out, _ := send(gateway, r)
		if out.Body.String() != c.body || !strings.Contains(out.Header().Get("Cache-Status"), c.status) {
			t.Errorf("with %s: %s, %v", c.cookie, out.Body, out.Header())
		}
	}
}

func TestCallerLearnsOfTheWritesOfItsCallee(t *testing.T) {
	for _, region := range []string{"syd", "fra"} {
		gateway := newWritingGateway(t, region, func(m *perigee.Manifest) { m.ReadsCookie = true })
		ctx := bookmark.With(perigee.WithCall(t.Context(), 1, "front"), &bookmark.Set{})
		for _, c := range [][2]string{{"/write", "0-0 []"}, {"/stream", "1-7 []"}, {"/", "1-8 []"}} {
			out := httptest.NewRecorder()
			gateway.ServeFunction(out, request("POST", c[0], nil).WithContext(ctx), Target{Function: "hello"})
			if out.Body.String() != c[1] || strings.Contains(fmt.Sprint(out.Header()), bookmarkCookiePrefix) || strings.Contains(fmt.Sprint(out.Header()), headerHopBookmarks) {
				t.Errorf("%s in %s: %s, %v; want %s", c[0], region, out.Body, out.Header(), c[1])
			}
		}
	}
}

func TestCacheFillAfterInvalidationReadsAtThePrimary(t *testing.T) {
	for name, invalidate := range map[string]func(*Proxy){
		"POST": func(p *Proxy) { send(p, request("POST", "/", nil)) },
		"purge": func(p *Proxy) {
			p.responseCache.store.Purge(perigee.PurgeMatch{Function: "hello"}, time.Now())
		},
	} {
		gateway := newWritingGateway(t, "syd", func(m *perigee.Manifest) { m.Cache.Enabled = true })
		if out, _ := send(gateway, request("GET", "/", nil)); out.Body.String() != "0-0 []" {
			t.Errorf("the first fill has required %s", out.Body)
		}
		invalidate(gateway)
		if out, _ := send(gateway, request("GET", "/", nil)); out.Body.String() != bookmark.Unknown.String()+" []" {
			t.Errorf("the fill after a %s has required %s", name, out.Body)
		}
	}
}

func TestCacheFillThatWritesSetsTheCookie(t *testing.T) {
	gateway := newWritingGateway(t, "syd", func(m *perigee.Manifest) { m.ReadsCookie, m.Cache.Enabled = true, true })
	out, _ := send(gateway, request("GET", "/write", nil))
	if got := fmt.Sprint(out.Header()["Set-Cookie"]); !strings.Contains(got, helloKey.String()+"=1-7") {
		t.Errorf("the cookies are %s", got)
	}
}

func TestCallersBookmarkBypassesTheCacheOfTheCallee(t *testing.T) {
	expectCacheBypassAfterWrite(t, func(m *perigee.Manifest) { m.Reads, m.Cache.Enabled = "local", true })
	expectCacheBypassAfterWrite(t, func(m *perigee.Manifest) {
		m.Reads, m.Cache.Enabled, m.State = "", true, map[string]perigee.Bucket{"carts": {Reads: "local"}}
	})
}

func expectCacheBypassAfterWrite(t *testing.T, configure func(*perigee.Manifest)) {
	t.Helper()
	gateway := newWritingGateway(t, "syd", configure)
	related := &bookmark.Set{}
	ctx := bookmark.With(perigee.WithCall(t.Context(), 1, "front"), related)
	for _, want := range []string{"0-0 []", "1-7 []"} {
		out := httptest.NewRecorder()
		gateway.ServeFunction(out, request("GET", "/", nil).WithContext(ctx), Target{Function: "hello"})
		if out.Body.String() != want {
			t.Errorf("got %s, %v; want %s", out.Body, out.Header(), want)
		}
		related.Add(bookmark.Received, helloKey, bookmark.Position{Group: 1, Index: 7})
	}
}

func TestSplitSetsTheCookieIfEitherRevisionHasIt(t *testing.T) {
	for _, onCandidate := range []bool{false, true} {
		w := newWorld("fra-1")
		w.setSplit(perigee.SplitSettings{Percent: 100})
		fn := w.view.Load().Desired.Functions["hello"]
		live := *fn.Live
		fn.Live = &live
		live.Manifest.ReadsCookie, fn.Split.Candidate.Manifest.ReadsCookie = !onCandidate, onCandidate
		gateway := newProxy(t, w, "fra-1", writingLocal{}, newHops(), func(cfg *Config) {
			cfg.Split = func(v *perigee.View, fn *perigee.Function) *placement.Split {
				return placement.NewRollouts(v).SplitOf(fn, placement.Plan{Replicas: []perigee.NodeID{"fra-1"}})
			}
		})
		for _, revision := range []perigee.RevisionID{testRev, candidateRev} {
			r := request("POST", "/write", nil)
			r.Header.Set(HeaderRevision, string(revision))
			out, _ := send(gateway, r)
			if got := fmt.Sprint(out.Header()["Set-Cookie"]); !strings.Contains(got, bookmarkCookiePrefix) {
				t.Errorf("%s: %d with the cookies %s", revision, out.Code, got)
			}
		}
	}
}
