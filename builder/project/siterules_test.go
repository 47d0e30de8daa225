package project

import (
	"strings"
	"testing"
)

func TestSiteRulesAndRateLimitsAreAppliedOrNamed(t *testing.T) {
	const (
		site    = "wasm = 'site.wasm'\nfiles = 'public'\n"
		program = "source = 'index.js'\n"
		limit   = "[ratelimit.sign-ins]\nrequests = 3\n"
	)
	for _, c := range []struct{ manifest, redirects, want string }{
		{site, "/a /b", "\n[]\nfiles[_redirects index.html]"},
		{site, "/* /gone.html 200!", "public: _redirects:1: the destination /gone.html"},
		{site, "/a /gone.html 200", "\n[_redirects:1: the destination /gone.html"},
		{site, "/a /b 418", "_redirects:1: invalid status"},
		{site, "/a /b 301!", "\n[]\nfiles"},
		{site, "/a /a", "public: _redirects:1: this rule redirects forever"},
		{program + "files = 'public'", "/* /index.html 200", "in place of the program"},
		{site + "fallback = 'index.html'", "/* /index.html 200", "\n[]\nfiles"},
		{program + "files = 'public'", "/a", "_redirects:1: expected"},

		{program + limit + "per = '1m'", "", "namespace=sign-ins&limit=3&period=60"},
		{program + limit, "", `"SIGN_INS": Perigee.RateLimit`},
		{program + limit, "", `"steer":"off"`},
		{program + "steer = 'prefer'\n" + limit, "", `"steer":"prefer"`},
		{program + limit + "per = '1h'", "", "invalid rate"},
		{program + limit + "per = '1500ms'", "", "invalid rate"},
		{program + limit + "burst = 9", "", "only requests and per"},
		{program + "env.SIGN_INS = 'a'\n" + limit, "", "already defined"},
		{site + limit, "", "only JavaScript"},
	} {
		summary, script, err := describe(files{
			"perigee.toml":         "name = 'shop'\n" + c.manifest,
			"index.js":             worker,
			"site.wasm":            "\x00asm\x01\x00\x00\x00",
			"public/index.html":    "",
			"public/_redirects":    c.redirects,
			"public/.assetsignore": "_*",
		}.write(t))
		if err != nil {
			summary = err.Error()
		}
		if !strings.Contains(summary+script, c.want) {
			t.Errorf("%+v: got %s", c, summary)
		}
	}
}

func TestOnlyDevSkipsPasswordWithoutLocalValue(t *testing.T) {
	for _, c := range []struct {
		dev          bool
		dotenv, want string
	}{
		{false, "", "PASSWORD"},
		{true, "", ""},
		{true, "PASSWORD=a", "PASSWORD"},
	} {
		p, err := Load(files{"perigee.toml": "password_secret = 'PASSWORD'", "index.js": worker, ".env": c.dotenv}.write(t), Options{Dev: c.dev})
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Manifest.PasswordSecret; got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
