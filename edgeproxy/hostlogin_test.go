package edgeproxy

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// addFunction deploys a function at /NAME on a host. It is public if the password is empty.
func (s *protectedSite) addFunction(name, host, password string) {
	v := s.view.Load()
	fn := *v.Desired.Functions["hello"]
	live := *fn.Live
	fn.Name, fn.Live, live.Manifest.Name = name, &live, name
	live.Manifest.Routes = []perigee.Route{{Host: host, Path: "/" + name}, {Host: host, Path: "/v2/" + name}}
	if password == "" {
		live.Manifest.PasswordSecret = ""
	}

	v.Desired.Functions[name] = &fn
	v.Desired.Secrets[name] = map[string]*perigee.Secret{"PASSWORD": {Sealed: []byte(password)}}
	s.view.Store(&perigee.View{Desired: perigee.NewDesired(*v.Desired), Observed: v.Observed})
}

// sessions sends a request, and returns the functions whose cookies it earns and a Cookie header with them.
func (s *protectedSite) sessions(path string, header ...string) (functions []string, cookies string) {
	var pairs []string
	for _, line := range fetched(s.gateway, "GET", path, header...).Header()["Set-Cookie"] {
		pair, _, _ := strings.Cut(line, ";")
		name, _, _ := strings.Cut(strings.TrimPrefix(pair, loginCookiePrefix), "=")
		functions, pairs = append(functions, name), append(pairs, pair)
	}
	return functions, strings.Join(pairs, "; ")
}

func TestLoginCoversFunctionsOfHostThatShareThePassword(t *testing.T) {
	for route, host := range map[string]string{testHost: testHost, "*.tenants.test": "a.tenants.test"} {
		synctest.Test(t, func(t *testing.T) {
			s := newProtectedSite(t, nil)
			s.addFunction("api", route, testPassword)
			s.addFunction("admin", route, "another")
			s.addFunction("blog", route, "")
			s.addFunction("elsewhere", "other.test", testPassword)

			login := append(basic(testPassword), "Host", host)
			functions, cookies := s.sessions("/", login...)
			equal(t, "sessions", fmt.Sprint(functions), "[hello api]")

			call := []string{"Host", host, "Cookie", cookies, "Authorization", "Bearer token"}
			equal(t, "the API at another gateway", fetched(s.worker, "GET", "/api", call...).Code, http.StatusOK)
			equal(t, "its Authorization", s.seen.Get("Authorization"), "Bearer token")
			equal(t, "another password", fetched(s.gateway, "GET", "/admin", call...).Code, http.StatusUnauthorized)

			s.addFunction("later", route, testPassword)
			functions, _ = s.sessions("/", call...)
			equal(t, "sessions without the password", len(functions), 0)
			functions, _ = s.sessions("/", append(login, "Cookie", cookies)...)
			equal(t, "sessions after a reload", fmt.Sprint(functions), "[later]")
		})
	}
}

func TestNeighborsDoNotSeeTheLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, nil)
		s.addFunction("blog", testHost, "")
		s.addFunction("admin", testHost, "another")
		_, adminSession := s.sessions("/admin", basic("another")...)
		cookies := "a=1; " + s.logIn() + "; " + adminSession

		for _, row := range []struct{ name, path, guess, cookies, wantAuthorization string }{
			{"public", "/blog", testPassword, cookies, ""},
			{"another password", "/admin", testPassword, cookies, ""},
			{"the app's own login", "/blog", "own", cookies, basic("own")[1]},
			{"a guess without a session", "/blog", testPassword, "a=1; " + loginCookiePrefix + "hello=x", basic(testPassword)[1]},
		} {
			rec := fetched(s.gateway, "GET", row.path, append(basic(row.guess), "Cookie", row.cookies)...)
			equal(t, row.name+": status", rec.Code, http.StatusOK)
			equal(t, row.name+": Set-Cookie", rec.Header().Get("Set-Cookie"), "")
			equal(t, row.name+": Cookie", s.seen.Get("Cookie"), "a=1")
			equal(t, row.name+": Authorization", s.seen.Get("Authorization"), row.wantAuthorization)
		}
	})
}

func TestNeighborsDoNotSeePasswordOfBrowserWithoutSession(t *testing.T) {
	for name, header := range map[string][]string{
		"a form from another site": {"Origin", "https://other.test"},
		"an ended session":         {"Sec-Fetch-Site", "same-origin", "Cookie", loginCookiePrefix + "hello=ended"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newProtectedSite(t, nil)
			s.addFunction("blog", testHost, "")
			arrives := func(guess string) bool {
				rec := fetched(s.gateway, "POST", "/blog", append(basic(guess), header...)...)
				equal(t, name+": status", rec.Code, http.StatusOK)
				return s.seen.Get("Authorization") != ""
			}
			equal(t, name+": the password arrives", arrives(testPassword), false)

			for i := range 2 * guessBurst {
				equal(t, name+": the app's own login arrives", arrives(fmt.Sprint(i)), true)
			}
			equal(t, name+": above the limit, a correct guess arrives like any other", arrives(testPassword), true)
			equal(t, name+": login", fetched(s.gateway, "GET", "/", basic(testPassword)...).Code, http.StatusOK)

			time.Sleep(guessInterval)
			equal(t, name+": the password arrives later", arrives(testPassword), false)
		})
	}
}

func TestLoginDoesNotBypassCacheOfPublicNeighbor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, func(m *perigee.Manifest) { m.Cache.Enabled = true })
		s.addFunction("blog", testHost, "")
		header := append(basic(testPassword), "Cookie", s.logIn())
		fetched(s.gateway, "GET", "/blog")

		runs := s.runs.Load()
		equal(t, "Cache-Control", fetched(s.gateway, "GET", "/blog", header...).Header().Get("Cache-Control"), "public, max-age=3600")
		equal(t, "runs", s.runs.Load(), runs)
	})
}

func TestLoginSurvivesUnreachableNeighbor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, nil)
		s.addFunction("down", testHost, testPassword)
		s.addFunction("up", testHost, testPassword)
		digest := s.gateway.cfg.PasswordDigest
		s.gateway.cfg.PasswordDigest = func(ctx context.Context, owner string, secret *perigee.Secret) ([]byte, error) {
			if owner == "down" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return digest(ctx, owner, secret)
		}

		start := time.Now()
		functions, _ := s.sessions("/", basic(testPassword)...)
		equal(t, "sessions", fmt.Sprint(functions), "[hello up]")
		equal(t, "delay", time.Since(start), neighborDigestTimeout)
	})
}

func TestLoginOnHostWithManyFunctions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, nil)
		for i := range 2 * maxNeighborSessions {
			s.addFunction(fmt.Sprint("shared", i), testHost, testPassword)
			own := fmt.Sprint("own", i)
			s.addFunction(own, testHost, own)
			equal(t, own, fetched(s.gateway, "GET", "/"+own, basic(own)...).Code, http.StatusOK)
		}
		functions, _ := s.sessions("/", basic(testPassword)...)
		equal(t, "sessions", len(functions), 1+maxNeighborSessions)
	})
}

func TestGuessesThroughNeighborAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, nil)
		try := func(guess string) string {
			s.addFunction("mine", testHost, guess)
			functions, _ := s.sessions("/mine", basic(guess)...)
			return fmt.Sprint(functions)
		}
		for i := range guessBurst {
			try(fmt.Sprint(i))
		}
		equal(t, "above the limit", try(testPassword), "[mine]")
		time.Sleep(guessInterval)
		equal(t, "later", try(testPassword), "[mine hello]")
	})
}

func TestScriptWithItsOwnTokenGetsNoChallenge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, nil)
		for _, row := range []struct {
			mode, authorization string
			wantChallenge       bool
		}{
			{"cors", "Bearer token", false},
			{"cors", basic("wrong")[1], true},
			{"cors", "", true},
			{"navigate", "Bearer token", true},
			{"", "Bearer token", true},
		} {
			rec := fetched(s.gateway, "GET", "/", "Sec-Fetch-Mode", row.mode, "Authorization", row.authorization)
			equal(t, fmt.Sprint(row, ": status"), rec.Code, http.StatusUnauthorized)
			equal(t, fmt.Sprint(row, ": challenge"), rec.Header().Get("WWW-Authenticate") != "", row.wantChallenge)
		}
	})
}
