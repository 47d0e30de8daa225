package edgeproxy

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// pinnedSite is a function in fra with the public file /site.css and cacheable pages, and a gateway in syd.
type pinnedSite struct {
	*world
	gateway *Proxy
	local   *fakeLocal
}

func newPinnedSite(t *testing.T, edit func(*perigee.Manifest)) *pinnedSite {
	s, mesh := &pinnedSite{world: newWorld("syd-1:absent", "fra-1"), local: newLocal(nil)}, newMesh()
	s.change(func(m *perigee.Manifest) {
		m.Placement.Pin = []string{"fra"}
		edit(m)
	})
	s.local.handler = func(_ context.Context, w http.ResponseWriter, r *http.Request) (Result, error) {
		result := Result{PublicFile: r.URL.Path == "/site.css"}
		w.(Reporter).Report(result)
		w.Header().Set("Etag", `"1"`)
		w.Header().Set("Cache-Control", map[bool]string{true: "no-cache", false: "max-age=3600"}[result.PublicFile])
		http.ServeContent(w, r, r.URL.Path, time.Unix(1e8, 0), strings.NewReader("content"))
		return result, nil
	}
	mesh.add("fra-1", newProxy(t, s.world, "fra-1", s.local, mesh))
	s.gateway = newProxy(t, s.world, "syd-1", failing(errNodeLost), mesh)
	return s
}

// get reports whether the request stayed at the gateway.
func (s *pinnedSite) get(path string, header ...string) (rec *httptest.ResponseRecorder, stayed bool) {
	r, before := request("GET", path, nil), s.local.runs.Load()
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	rec, _ = send(s.gateway, r)
	synctest.Wait()
	return rec, s.local.runs.Load() == before
}

func TestPinExemptLiftsOnlyThePinForTheListedResponses(t *testing.T) {
	both, fra := []string{perigee.ExemptFiles, perigee.ExemptCache}, []string{"fra"}
	for name, c := range map[string]struct {
		policy     perigee.Policy
		file, page bool
	}{
		"no exemption": {},
		"files":        {perigee.Policy{PinExempt: both[:1]}, true, false},
		"cache":        {perigee.Policy{PinExempt: both[1:]}, false, true},
		"both":         {perigee.Policy{PinExempt: both}, true, true},
		"forbid":       {policy: perigee.Policy{PinExempt: both, Forbid: []string{"syd"}}},
		"callers":      {policy: perigee.Policy{PinExempt: both, Callers: []perigee.CallerRule{{From: []string{"syd"}, Run: fra}}}},
		"residency":    {policy: perigee.Policy{PinExempt: both, Residency: fra}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newPinnedSite(t, func(m *perigee.Manifest) {
				m.Placement, m.Cache.Enabled = c.policy, true
				m.Placement.Pin = fra
			})
			for path, want := range map[string]bool{"/site.css": c.file, "/page": c.page} {
				s.get(path)
				if c.policy.Residency == nil {
					e, _ := sendAsExplained(t, s.gateway, request("GET", path, nil))
					equal(t, name+": the explanation mentions the exemption", strings.Contains(strings.Join(e.Notes, ""), "pin_exempt"), c.file || c.page)
					synctest.Wait()
				}
				rec, stayed := s.get(path)
				equal(t, name+": "+path+" is served by the gateway", stayed && rec.Body.String() == "content", want)
			}
			equal(t, name+": the gateway keeps responses", len(s.gateway.responseCache.store.Functions()) > 0, c.file || c.page)
			s.change(func(m *perigee.Manifest) { m.Placement.PinExempt = nil })
			s.gateway.ObeyPurges()
			equal(t, name+": functions kept without the exemption", len(s.gateway.responseCache.store.Functions()), 0)
		})
	}
}

func TestGatewayServesPublicFileAsTheWorkerWould(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newPinnedSite(t, func(m *perigee.Manifest) { m.Placement.PinExempt = []string{perigee.ExemptFiles} })
		s.get("/site.css", "If-None-Match", `"1"`) // a response without a body is enough
		time.Sleep(time.Hour)
		for _, c := range []struct {
			header []string
			status int
			body   string
		}{
			{[]string{"Cookie", "a=b", "Cache-Control", "no-cache"}, 200, "content"},
			{[]string{"If-None-Match", `"1"`}, 304, ""},
			{[]string{"Range", "bytes=0-2"}, 206, "con"},
			{[]string{"If-Modified-Since", time.Now().Format(http.TimeFormat)}, 200, "content"},
		} {
			rec, stayed := s.get("/site.css", c.header...)
			h := rec.Header()
			if !stayed || rec.Code != c.status || rec.Body.String() != c.body || h.Get("Age") != "" || h.Get("Cache-Control") != "no-cache" {
				t.Errorf("%v: stayed %v, got %d %v %q", c.header, stayed, rec.Code, h, rec.Body)
			}
		}
		s.get("/page")
		_, stayed := s.get("/page")
		equal(t, "a response of the code is kept", stayed, false)
	})
}

func TestKeptFileDoesNotAnswerForANamedEntrypoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newPinnedSite(t, func(m *perigee.Manifest) { m.Placement.PinExempt = []string{perigee.ExemptFiles} })
		s.get("/site.css")
		for call, stays := range map[string]bool{`{}`: true, `{"entrypoint":"Admin"}`: false} {
			r, before := request("GET", "/site.css", nil), s.local.runs.Load()
			r.Header.Set(HeaderService, call)
			send(s.gateway, r.WithContext(perigee.WithCall(r.Context(), 1, "router")))
			equal(t, call, s.local.runs.Load() == before, stays)
		}
	})
}
