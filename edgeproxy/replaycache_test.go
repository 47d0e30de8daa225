package edgeproxy

import (
	"fmt"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// tenantWorld has a function that serves only in its home region, and asks for a replay elsewhere.
type tenantWorld struct {
	*world
	mesh       *fakeMesh
	gateway    *Proxy
	home, rule string
	status     int
	runs       []string
}

func newTenantWorld(t *testing.T, rule string) *tenantWorld {
	w := &tenantWorld{world: newWorld("syd-1", "fra-1", "wdc-1"), mesh: newMesh(), home: "fra", rule: rule, status: 200}
	local := newLocal(func(rw http.ResponseWriter, r *http.Request) {
		region := r.Header.Get(headerRegion)
		w.runs = append(w.runs, region)
		if region != w.home {
			rw.Header().Set(headerReplay, "region="+w.home)
			rw.Header().Set(headerReplayCache, w.rule)
		}
		rw.WriteHeader(w.status)
		fmt.Fprint(rw, r.Header.Get(headerReplayedFrom))
	})
	w.gateway = newProxy(t, w.world, "syd-1", local, w.mesh)
	for _, id := range []string{"fra-1", "wdc-1"} {
		w.mesh.add(perigee.NodeID(id), newProxy(t, w.world, id, local, w.mesh))
	}
	return w
}

// expect sends a request, and checks its status and the regions in which it ran.
func (w *tenantWorld) expect(t *testing.T, method, path, cookie, want string) {
	t.Helper()
	w.runs = nil
	r := request(method, path, nil)
	r.Header.Set("Cookie", cookie)
	rec, _ := send(w.gateway, r)
	equal(t, method+" "+path+" "+cookie, fmt.Sprint(rec.Code, w.runs), want)
	if (rec.Code == 200 && w.home != "syd" && rec.Body.Len() == 0) || rec.Header().Get(headerReplayCache) != "" {
		t.Errorf("%s: the function was not told of the replay, or the client got %v", path, rec.Header())
	}
}

func TestRememberedReplayAppliesOnlyToMatchingRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTenantWorld(t, "/eu/*; max-age=60; cookie=session")
		w.expect(t, "GET", "/eu/a", "session=1", "200 [syd fra]")
		w.expect(t, "GET", "/eu/b/c?d", "other=2; session=1", "200 [fra]")
		w.expect(t, "GET", "/eu/a", "session=2", "200 [syd fra]")
		w.expect(t, "POST", "/eu/a", "session=1", "200 [syd fra]")
		w.expect(t, "GET", "/europe", "session=1", "502 [syd]") // the rule does not cover its own request
		w.expect(t, "GET", "/eu/../us", "session=1", "200 [syd fra]")
		time.Sleep(time.Minute)
		w.expect(t, "GET", "/eu/a", "session=1", "200 [syd fra]")
	})
}

func TestRememberedReplayTellsClientsApartAsTheFunctionDoes(t *testing.T) {
	t.Parallel()
	type client struct{ address, header, value string }
	const swiss, german, otherGerman = "198.51.100.1", "198.51.100.2", "198.51.100.3"
	for name, c := range map[string]struct {
		selector      string
		first, second client
	}{
		"JSON cookie":      {"; cookie=team", client{german, "Cookie", `team={"id":1}`}, client{german, "Cookie", `team={"id":2}`}},
		"non-ASCII cookie": {"; cookie=team", client{german, "Cookie", "a=b; team=Köln"}, client{german, "Cookie", "a=b; team=Zürich"}},
		"gateway's header": {"; header=X-Forwarded-For", client{german, "Accept", "*/*"}, client{otherGerman, "Accept", "*/*"}},
		"forged header":    {"; header=CF-Connecting-IP", client{german, "CF-Connecting-IP", otherGerman}, client{otherGerman, "CF-Connecting-IP", otherGerman}},
		"stripped header":  {"; header=X-Team", client{german, "Connection", "X-Team"}, client{german, "Accept", "*/*"}},
		"country":          {"", client{german, "Accept", "*/*"}, client{swiss, "Accept", "*/*"}},
	} {
		w := newTenantWorld(t, "/*; max-age=3600"+c.selector)
		w.gateway.cfg.Client = func(a netip.Addr, _ *perigee.Regions) (string, perigee.Region) {
			if a.String() == swiss {
				return "CH", "fra"
			}
			return "DE", "fra"
		}
		for _, from := range []client{c.first, c.first, c.second} {
			r := request("GET", "/", nil)
			r.RemoteAddr = from.address + ":1234"
			r.Header.Set("X-Team", "acme")
			r.Header.Set(from.header, from.value)
			send(w.gateway, r)
		}
		equal(t, name, fmt.Sprint(w.runs), "[syd fra fra syd fra]")
	}
}

func TestRememberedReplayIsForgotten(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*testing.T, *tenantWorld){
		"new revision": func(t *testing.T, w *tenantWorld) {
			v := w.view.Load()
			fn, live := *v.Desired.Functions["hello"], *v.Desired.Functions["hello"].Live
			live.ID, fn.Live = "b2", &live
			for _, p := range v.Observed.Nodes {
				p.Revisions[live.ID] = perigee.Warm
			}
			w.set(v.Observed.Nodes, &fn)
			w.expect(t, "POST", "/", "", "200 [syd fra]")
		},
		"target replays": func(t *testing.T, w *tenantWorld) {
			w.home = "wdc"
			w.expect(t, "POST", "/", "", "200 [fra wdc]")
			w.expect(t, "POST", "/", "", "200 [syd wdc]")
			w.expect(t, "POST", "/", "", "200 [wdc]")
		},
		"target fails": func(t *testing.T, w *tenantWorld) {
			w.status = 500
			w.expect(t, "POST", "/", "", "500 [fra]")
			w.status = 200
			w.expect(t, "POST", "/", "", "200 [syd fra]")
		},
		"target may have run the request": func(t *testing.T, w *tenantWorld) {
			w.mesh.kill("fra-1")
			w.home = "syd"
			w.expect(t, "POST", "/", "", "502 []")
			w.expect(t, "POST", "/", "", "200 [syd]")
		},
		"hard rule": func(t *testing.T, w *tenantWorld) {
			w.change(func(m *perigee.Manifest) { m.Placement.Forbid = []string{"fra"} })
			w.home = "wdc"
			w.expect(t, "POST", "/", "", "200 [syd wdc]")
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTenantWorld(t, "/*; max-age=3600")
			w.expect(t, "POST", "/", "", "200 [syd fra]")
			w.expect(t, "POST", "/", "", "200 [fra]")
			change(t, w)
		})
	}
}

func TestReplayCacheIsBounded(t *testing.T) {
	var c replayCache
	now := time.Now()
	for i := range 2 * maxRememberedReplays {
		c.remember(rememberedReplay{key: replayKey{byte(i), byte(i >> 8)}, expires: now.Add(time.Hour)}, replaySelector{cookie: strconv.Itoa(i)}, now)
	}
	equal(t, "entries", len(c.entries), maxRememberedReplays)
	equal(t, "selectors", len(c.selectors), maxReplaySelectors)
}

func TestInvalidReplayRulesAreRejected(t *testing.T) {
	for _, s := range []string{"", "/*", "a; max-age=1", "/a*; max-age=1", "/*; max-age=3601", "/*; max-age=-1", "/*; max-age=1; ttl=1", "/*; max-age=1; cookie=a; header=b"} {
		if _, err := parseReplayRule(s); err == nil {
			t.Errorf("%q was accepted", s)
		}
	}
}

func FuzzParseReplayRule(f *testing.F) {
	f.Add("/a/*; max-age=60; header=X-Tenant")
	f.Fuzz(func(t *testing.T, s string) {
		rule, err := parseReplayRule(s)
		if err == nil && (!strings.HasPrefix(rule.pattern, "/") || rule.maxAge <= 0 || rule.maxAge > maxReplayCacheAge) {
			t.Errorf("%q became %+v", s, rule)
		}
	})
}
