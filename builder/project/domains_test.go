package project

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestMaxDomainsAddsABindingOrIsRefused(t *testing.T) {
	for manifest, want := range map[string]string{
		"max_domains = 5":                    `"DOMAINS": Perigee.Domains`,
		"max_domains = 5\nruntime = 'v8'":    "api.domains.internal",
		"max_domains = 5\nenv.DOMAINS = 'a'": "env.DOMAINS is already defined",
		"max_domains = 5\nprivate = true":    "a private function has no public URL",
		"max_domains = -1":                   "out of range",
		"max_domains = 100001":               "out of range",
	} {
		summary, script, err := describe(files{"perigee.toml": "name = 'shop'\nsource = 'index.js'\n" + manifest, "index.js": worker}.write(t))
		if err != nil {
			summary = err.Error()
		}
		if !strings.Contains(summary+script, want) {
			t.Errorf("%q: got %s, want %q", manifest, summary, want)
		}
	}
}

func TestPrivateEnvironmentKeepsTheDomainsBinding(t *testing.T) {
	dir := files{"perigee.toml": "name = 'shop'\nmax_domains = 5\nenvironments.staging.private = true", "index.js": worker}.write(t)
	p, err := Load(dir, Options{Environment: perigee.Environment{Name: "staging"}})
	if err != nil {
		t.Fatal(err)
	}
	if b := p.bindingByName("DOMAINS"); b.Type != bindDomains {
		t.Errorf("got the binding %+v", b)
	}
}
