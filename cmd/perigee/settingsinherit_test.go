package main

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/node/join"
)

func TestFlagsOverrideInheritedSettings(t *testing.T) {
	for flags, want := range map[string]join.InheritedSettings{
		"":                      {RedirectHTTP: true},
		"--redirect-http=false": {},
		"--https :8443":         {},
		"--https=":              {},
		"--http :8080":          {},

		"--dns 127.0.0.1:53 --dns-servers ns.example": {RedirectHTTP: true, DNSWildcard: true},
	} {
		set := nodeConfigFlags{inherited: join.InheritedSettings{RedirectHTTP: true, DNSWildcard: true}}
		set.register(pflag.NewFlagSet("join", pflag.ContinueOnError))
		if err := set.flags.Parse(strings.Fields(flags)); err != nil {
			t.Fatal(err)
		}

		text := set.renderTOML("node.toml")
		cfg, err := configs.Parse("", text)
		if err != nil || cfg.RedirectHTTP != want.RedirectHTTP || asksForWildcard(cfg) != want.DNSWildcard {
			t.Errorf("%q: got %v and\n%s", flags, err, text)
		}

		// Provisioning scripts append this key, and TOML allows it only once.
		if strings.Contains(string(text), "acme_dns") {
			t.Errorf("%q writes acme_dns", flags)
		}
	}
}
