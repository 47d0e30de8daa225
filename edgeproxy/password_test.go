package edgeproxy

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/signedurl"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/ingress"
)

const (
	testPassword     = "open: sesame"
	protectedContent = "launch plans"
	signedPath       = "/.well-known/perigee/blob/a"
)

func basic(guess string) []string {
	return []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte("anyone:"+guess))}
}

// setPassword sets the secret PASSWORD, whose envelope is its value in these tests. Any later change of the function removes it.
func (w *world) setPassword(value string) {
	v := w.view.Load()
	d := *v.Desired
	d.Secrets = map[string]map[string]*perigee.Secret{"hello": {"PASSWORD": {Sealed: []byte(value)}}}
	w.view.Store(&perigee.View{Desired: &d, Observed: v.Observed})
}

// protectedSite has a password, a blob store, a webhook at /hook and two hosts. Clients enter at syd-1.
type protectedSite struct {
	*world
	gateway, worker *Proxy
	runs            atomic.Int64 // how often the function's code has run
	seen            http.Header  // in the last run
}

func newProtectedSite(t *testing.T, edit func(*perigee.Manifest)) *protectedSite {
	s, mesh := &protectedSite{world: newWorld("syd-1", "fra-1")}, newMesh()
	s.change(func(m *perigee.Manifest) {
		m.PasswordSecret, m.Blobs = "PASSWORD", map[string]perigee.BlobStore{"files": {}}
		m.Routes = []perigee.Route{{Host: testHost}, {Host: "*.tenants.test"}}
		m.On = []perigee.Trigger{{Webhook: "github"}}
		if edit != nil {
			edit(m)
		}
	})
	s.setPassword(testPassword)

	configure := func(cfg *Config) {
		cfg.PasswordDigest = func(_ context.Context, _ string, secret *perigee.Secret) ([]byte, error) {
			return manifest.PasswordDigest(secret, string(secret.Sealed)), nil
		}
		cfg.Split = func(v *perigee.View, fn *perigee.Function) *placement.Split {
			return placement.NewRollouts(v).SplitOf(fn, placement.Plan{Replicas: []perigee.NodeID{"fra-1"}})
		}
		cfg.LocateDatabase = func(context.Context, *perigee.Manifest, string) (DatabaseLocation, error) {
			return DatabaseLocation{Region: "fra", Within: "eu27"}, nil
		}
		cfg.Messages = func(_ *http.Request, _, queue string) *http.Response {
			if queue != "with-key" {
				return nil
			}
			return response(http.StatusAccepted, 0, http.NoBody)
		}
	}
	s.gateway = newProxy(t, s.world, "syd-1", s, mesh, configure, quiet)
	s.worker = newProxy(t, s.world, "fra-1", s, mesh, configure, quiet)
	mesh.add("fra-1", s.worker)
	return s
}

func (*protectedSite) Load(perigee.RevisionID) perigee.Load { return perigee.Load{Slots: 8} }

func (*protectedSite) IsWebhook(m *perigee.Manifest, r *http.Request) bool {
	return len(m.On) > 0 && r.Method == http.MethodPost && r.URL.Path == "/hook"
}

// Invoke answers webhooks and signed URLs without the function's code, as a node does.
func (s *protectedSite) Invoke(_ context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) (Result, error) {
	m := &fn.Live.Manifest
	if len(fn.Kept) > 0 && fn.Kept[0].ID == rev {
		m = &fn.Kept[0].Manifest
	}
	if signedurl.Matches(fn, r.URL) || s.IsWebhook(m, r) {
		w.WriteHeader(http.StatusAccepted)
		return Result{}, nil
	}

	s.runs.Add(1)
	s.seen = r.Header.Clone()
	if r.URL.Path == "/eu/page" && r.Header.Get(headerRegion) != "fra" {
		w.Header().Set(headerReplay, "region=fra")
		w.Header().Set(headerReplayCache, "/eu/*; max-age=60")
	}
	result := Result{PublicFile: r.URL.Path == "/site.css"}
	w.(Reporter).Report(result)
	w.Header().Set("Cache-Control", "public, max-age=3600")
	_, err := io.WriteString(w, protectedContent)
	return result, err
}

func TestNoRoutingStepServesWithoutThePassword(t *testing.T) {
	pinned := func(m *perigee.Manifest) {
		m.Placement = perigee.Policy{Pin: []string{"fra"}, PinExempt: []string{perigee.ExemptFiles, perigee.ExemptCache}}
	}
	cached := func(m *perigee.Manifest) { m.Cache.Enabled = true }
	rows := []struct {
		name, path string
		step       routingStep
		edit       func(*perigee.Manifest)
		split      bool
		isKept     bool // the gateway answers a repeated request itself
	}{
		{name: "signed URL", path: signedPath + "?perigee-signature=hello.a.b", step: stepSignedURL, edit: cached},
		{name: "signature in a steering parameter", path: signedPath + "?perigee-prefer=fra&perigee-prefer=perigee-signature=hello.", step: stepSignedURL},
		{name: "kept file", path: "/site.css", step: stepPublicFile, edit: pinned, isKept: true},
		{name: "cached page", path: "/", step: stepCache, edit: cached, isKept: true},
		{name: "cached page outside the pin", path: "/", step: stepCache, edit: func(m *perigee.Manifest) { pinned(m); cached(m) }, isKept: true},
		{name: "cached page at a webhook's path", path: "/hook", step: stepCache, edit: cached}, // the webhook invalidates it
		{name: "single instance", path: "/", step: stepSingleInstance, edit: func(m *perigee.Manifest) { m.Isolation = "single" }},
		{name: "beside a database", path: "/teams/acme", step: stepDatabase, edit: func(m *perigee.Manifest) {
			m.SQL = map[string]perigee.Database{"tenants": {Many: true, RouteBy: "/teams/*"}}
		}},
		{name: "remembered replay", path: "/eu/page", step: stepKnownReplay},
		{name: "local", path: "/", step: stepRanking},
		{name: "forwarded", path: "/", step: stepRanking, edit: pinned},
		{name: "split", path: "/", step: stepRanking, split: true},
		{name: "health path", path: "/health", step: stepRanking, edit: func(m *perigee.Manifest) { m.Health = "/health" }},
		{name: "probe path", path: ingress.ProbePath, step: stepRanking},
		{name: "challenge path", path: acmeChallengePath + "a", step: stepRanking},
		{name: "queue without a key", path: queueMessagePath + "jobs", step: stepRanking},
		{name: "another function's signature", path: signedPath + "?perigee-signature=other.a.b", step: stepRanking},
	}
	othersSession := manifest.PasswordCookie(manifest.PasswordDigest(&perigee.Secret{Sealed: []byte(testPassword)}, testPassword), "other")
	strangers := [][]string{
		nil,
		basic(""),
		basic("wrong"),
		{"Authorization", "Bearer " + testPassword},
		{"Cookie", loginCookiePrefix + "hello="},
		{"Cookie", loginCookiePrefix + "hello=" + othersSession},
		{"Host", "a.tenants.test"},
		{"Range", "bytes=0-"},
		{"Cache-Control", "only-if-cached"},
		{HeaderRevision, string(testRev)},
		{HeaderRevision, string(candidateRev)},
		{headerPreferRegion, "fra"},
		{HeaderTrigger, "cron", HeaderService, "{}"},
		{headerHopLoggedIn, "1", headerHopAuthorized, "1", headerHopTrigger, "cron", headerHopDepth, "1", headerHopCallingFunction, "shop"},
		{"Connection", "Upgrade", "Upgrade", "websocket", "Sec-WebSocket-Version", "13", "Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="},
	}

	covered := map[routingStep]bool{}
	for i, row := range rows {
		covered[row.step] = true
		synctest.Test(t, func(t *testing.T) {
			s := newProtectedSite(t, row.edit)
			if row.split {
				s.setSplit(perigee.SplitSettings{Percent: 50})
				s.setPassword(testPassword)
			}
			s.setPrimary("fra-1")

			// A visitor who has the password fills whatever the step remembers.
			fetched(s.gateway, "GET", row.path, basic(testPassword)...)
			v, _ := s.gateway.requestToExplain(s.view.Load().Desired.Functions["hello"], "", SteeringOptions{}, request("GET", row.path, nil))
			equal(t, row.name+": step", v.decide(firstStep).step, row.step)

			runs := s.runs.Load()
			for _, method := range []string{"GET", "HEAD", "POST", "OPTIONS"} {
				for _, header := range strangers {
					rec := fetched(s.gateway, method, row.path, header...)
					isRefused := rec.Code == http.StatusUnauthorized || rec.Code == http.StatusConflict
					isLeftToSignature := rec.Code == http.StatusAccepted
					if (!isRefused && !isLeftToSignature) || strings.Contains(rec.Body.String(), protectedContent) {
						t.Errorf("%s: %s with %q got %d %q", row.name, method, header, rec.Code, rec.Body)
					}
				}
			}
			equal(t, row.name+": runs for strangers", s.runs.Load()-runs, 0)

			if runsCode := i > 0; runsCode {
				rec := fetched(s.gateway, "GET", row.path, basic(testPassword)...)
				equal(t, row.name+": body", rec.Body.String(), protectedContent)
				equal(t, row.name+": Cache-Control", rec.Header().Get("Cache-Control"), "private, max-age=3600")
				equal(t, row.name+": cookies", len(rec.Header()["Set-Cookie"]), 1)
				equal(t, row.name+": served by the gateway", s.runs.Load() == runs, row.isKept)
				equal(t, row.name+": the function's Authorization", s.seen.Get("Authorization"), "")
			}
		})
	}

	for step := firstStep; step <= stepRanking; step++ {
		if !covered[step] {
			t.Errorf("routing step %d has no row", step)
		}
	}
}

func TestSendersWithAnotherProofNeedNoPassword(t *testing.T) {
	for _, pin := range []string{"syd", "fra"} {
		synctest.Test(t, func(t *testing.T) {
			s := newProtectedSite(t, func(m *perigee.Manifest) { m.Placement.Pin, m.Cache.Enabled = []string{pin}, true })
			status := func(ctx context.Context, path string, authorized bool) int {
				defer synctest.Wait()
				return sendTo(s.gateway, request("GET", path, nil).WithContext(ctx), Target{Function: "hello", Authorized: authorized}).Code
			}
			equal(t, "trigger", status(perigee.WithTrigger(t.Context(), perigee.TriggerCron), "/a", false), http.StatusOK)
			equal(t, "call", status(perigee.WithCall(t.Context(), 1, "shop"), "/b", false), http.StatusOK)
			equal(t, "owner", status(t.Context(), "/c", true), http.StatusOK)
			equal(t, "another team's key", status(t.Context(), "/c", false), http.StatusUnauthorized)

			for _, path := range []string{"/hook", queueMessagePath + "with-key", signedurl.Sign("hello", "/", signedurl.Grant{Key: "a"}, nil)} {
				equal(t, path, fetched(s.gateway, "POST", path).Code, http.StatusAccepted)
			}
		})
	}
}

func TestWorkerRefusesGatewayThatHasNotCheckedThePassword(t *testing.T) {
	rec, _ := sendHop(newProtectedSite(t, nil).worker, hopRequest())
	equal(t, "refusal", rec.refused, perigee.RefusedNotAllowed)
}

func TestPasswordOfEitherRevisionAppliesDuringRollout(t *testing.T) {
	for _, canary := range []perigee.Canary{perigee.Trying, perigee.CanaryFailed} {
		for _, adding := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				s := newProtectedSite(t, nil)
				fn := *s.view.Load().Desired.Functions["hello"]
				before, next := *fn.Live, *fn.Live
				next.ID, before.Manifest.On = candidateRev, nil
				if adding {
					before.Manifest.PasswordSecret = ""
				} else {
					next.Manifest.PasswordSecret = ""
				}

				fn.Live, fn.Kept = &next, []*perigee.Revision{&before}
				s.set(s.view.Load().Observed.Nodes, &fn)
				s.setPassword(testPassword)
				s.changeNode("fra-1", func(p *perigee.Peer) {
					p.Revisions = map[perigee.RevisionID]perigee.Warmth{candidateRev: perigee.Warm}
					p.Canaries = map[perigee.RevisionID]perigee.Canary{candidateRev: canary}
				})
				s.gateway.cfg.Rollout = func(v *perigee.View, fn *perigee.Function) *placement.Rollout {
					return placement.NewRollouts(v).Of(fn, placement.Plan{Replicas: []perigee.NodeID{"syd-1", "fra-1"}}, "")
				}

				name := fmt.Sprint("canary ", canary, ", adding ", adding)
				equal(t, name, fetched(s.gateway, "GET", "/").Code, http.StatusUnauthorized)
				fetched(s.gateway, "POST", "/hook") // an ordinary path in the earlier revision
				equal(t, name+": runs", s.runs.Load(), 0)
				equal(t, name+": login", fetched(s.gateway, "GET", "/", basic(testPassword)...).Code, http.StatusOK)
			})
		}
	}
}

// logIn returns the session's cookie.
func (s *protectedSite) logIn() string {
	cookie, _, _ := strings.Cut(fetched(s.gateway, "GET", "/", basic(testPassword)...).Header().Get("Set-Cookie"), ";")
	return cookie
}

func TestSessionPassesTheAppsCredentialsAndEndsWithThePassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, nil)
		header := slices.Concat([]string{"Cookie", "a=1; " + s.logIn() + "; b=2"}, basic("the app's own"))
		equal(t, "status at another gateway", fetched(s.worker, "GET", "/", header...).Code, http.StatusOK)
		equal(t, "Cookie", s.seen.Get("Cookie"), "a=1; b=2")
		equal(t, "Authorization", s.seen.Get("Authorization"), header[3])

		s.setPassword("new")
		equal(t, "status after a change", fetched(s.gateway, "GET", "/", header...).Code, http.StatusUnauthorized)
	})
}

func TestUnavailablePasswordRefusesEveryone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, nil)
		clients := [][]string{basic(""), basic(testPassword), {"Cookie", s.logIn()}, {"Cookie", loginCookiePrefix + "hello=" + manifest.PasswordCookie(nil, "hello")}}

		s.worker.cfg.PasswordDigest = func(context.Context, string, *perigee.Secret) ([]byte, error) { return nil, errors.New("down") }
		for _, header := range clients {
			equal(t, "without the digest", fetched(s.worker, "GET", "/", header...).Code, http.StatusServiceUnavailable)
		}
		s.change(func(*perigee.Manifest) {})
		for _, header := range append(clients, nil) {
			equal(t, "without the secret", fetched(s.gateway, "GET", "/", header...).Code, http.StatusServiceUnavailable)
		}
	})
}

func TestGuessesAreLimitedForEachClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, nil)
		session := s.logIn()
		status := func(header ...string) int { return fetched(s.gateway, "GET", "/", header...).Code }
		for range 3 * guessBurst {
			equal(t, "a repeated guess", status(basic("outdated")...), http.StatusUnauthorized)
		}

		var answered atomic.Int64
		var guesses sync.WaitGroup
		for i := range 100 {
			guesses.Go(func() {
				r := request("GET", "/", nil)
				r.SetBasicAuth("", fmt.Sprint(i))
				if rec, _ := send(s.gateway, r); rec.Code != http.StatusTooManyRequests {
					answered.Add(1)
				}
			})
		}
		guesses.Wait()
		equal(t, "answered guesses", answered.Load(), guessBurst-1)

		equal(t, "the right guess", status(basic(testPassword)...), http.StatusTooManyRequests)
		equal(t, "a session", status("Cookie", session), http.StatusOK)
		equal(t, "another client", status(append(basic(testPassword), "address", "198.51.100.1:1")...), http.StatusOK)
		time.Sleep(guessInterval)
		equal(t, "later", status(basic(testPassword)...), http.StatusOK)
	})
}

func TestPasswordIsNotRequestedOverPlainHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, nil)
		s.gateway.certs = &certManager{}
		h := fetched(s.gateway, "GET", "/a?b").Header()
		equal(t, "Location", h.Get("Location"), "https://"+testHost+"/a?b")
		equal(t, "challenge", h.Get("WWW-Authenticate"), "")
		equal(t, "behind a local proxy", fetched(s.gateway, "GET", "/", "address", "127.0.0.1:1").Code, http.StatusUnauthorized)
	})
}

func TestMarkPrivateOverridesEveryPermissionToShare(t *testing.T) {
	for given, want := range map[string]string{
		"":                                "private",
		"no-store":                        "private, no-store",
		"Public,S-Maxage=9, max-age=1":    "private, max-age=1",
		`private="a, b", no-cache="c, d"`: `private, no-cache="c, d"`,
	} {
		h := http.Header{"Cache-Control": {given}, "Cdn-Cache-Control": {"max-age=9"}, "Surrogate-Control": {"max-age=9"}}
		markPrivate(h)
		equal(t, given, fmt.Sprint(h), "map[Cache-Control:["+want+"]]")
	}
}

func TestPasswordsAndRedirectsAllocateNothingForOtherRequests(t *testing.T) {
	redirecting := perigee.Route{Host: "www." + testHost, Redirect: "https://" + testHost}
	for _, routes := range [][]perigee.Route{{{Host: testHost}}, {{Host: testHost}, redirecting}} {
		s := newProtectedSite(t, func(m *perigee.Manifest) { m.PasswordSecret, m.Routes = "", routes })
		v, _ := s.gateway.requestToExplain(s.view.Load().Desired.Functions["hello"], "", SteeringOptions{}, benchRequest())
		equal(t, "allocations", testing.AllocsPerRun(100, func() {
			if v.serveRedirect() || !v.checkPassword(netip.Addr{}) || !s.gateway.mayInvoke(v.view, &v.meta, "", v.fn, testRev, v.outRequest) {
				t.Fatal("the request was stopped")
			}
		}), 0)
	}
}
