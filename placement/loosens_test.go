package placement

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestLoosensNamesTheWeakenedRule(t *testing.T) {
	type policy = perigee.Policy
	list := strings.Fields
	callers := func(from, run string) policy {
		return policy{Callers: []perigee.CallerRule{{From: list(from), Run: list(run)}}}
	}
	regions := perigee.NewRegions([]perigee.RegionInfo{{Code: "fra", Groups: list("eu")}, {Code: "wdc", Groups: list("us")}})
	for _, c := range []struct {
		next, original policy
		want           string
	}{
		{policy{Residency: list("eu")}, policy{}, ""},
		{policy{}, policy{Residency: list("eu")}, "residency"},
		{policy{Residency: list("fra")}, policy{Residency: list("eu")}, ""},
		{policy{Residency: list("eu")}, policy{Residency: list("fra")}, "residency"},
		{policy{Residency: list("fra wdc")}, policy{Residency: list("eu")}, "residency"},
		{policy{Pin: list("fra")}, policy{Residency: list("eu")}, "residency"},
		{policy{Pin: list("label:a=b")}, policy{Pin: list("label:a=b fra")}, ""},
		{policy{Pin: list("node:fra-1")}, policy{Pin: list("fra")}, "pin"},
		{policy{Pin: list("fra"), PinExempt: list("cache")}, policy{Pin: list("fra")}, "pin_exempt"},
		{policy{Forbid: list("us")}, policy{Forbid: list("wdc")}, ""},
		{policy{Forbid: list("wdc")}, policy{Forbid: list("us")}, "forbid"},
		{callers("eu us", "fra"), callers("eu", "eu"), ""},
		{callers("fra", "eu"), callers("eu", "eu"), "callers"},
		{callers("eu", "eu us"), callers("eu", "eu"), "callers"},
	} {
		if got, _, _ := strings.Cut(Loosens(&c.next, &c.original, regions), " "); got != c.want {
			t.Errorf("%+v after %+v loosens %q, want %q", c.next, c.original, got, c.want)
		}
	}
}
