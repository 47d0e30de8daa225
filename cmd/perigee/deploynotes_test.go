package main

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

func TestDeployNotesEachNewRiskOnce(t *testing.T) {
	wasm := func(outbound ...string) perigee.Manifest { return perigee.Manifest{Outbound: outbound} }
	container := func(protocol string, outbound ...string) perigee.Manifest {
		return perigee.Manifest{Container: &perigee.Container{Protocol: protocol}, Outbound: outbound}
	}
	database := func(reads string) perigee.Manifest {
		return perigee.Manifest{SQL: map[string]perigee.Database{"main": {Reads: reads}}}
	}
	worker := perigee.Manifest{Source: "app.js", Reads: "local", SQL: database("").SQL}
	onlyEurope := []placement.Verdict{{Node: "wdc-1", Reason: placement.ReasonNotAllowed, Rule: `residency = ["eu"]`}}
	deployed := map[string]perigee.Manifest{
		"auth":   wasm(),
		"back":   wasm("fn:shop"),
		"rails":  container("", "fn:back"),
		"itself": container("", "fn:itself"),
	}
	lookup := func(name string) *admin.FunctionStatus {
		m, ok := deployed[name]
		if !ok {
			return nil
		}
		s := &admin.FunctionStatus{Function: &perigee.Function{Live: &perigee.Revision{Manifest: m}}}
		if name == "auth" {
			s.Plan.Verdicts = onlyEurope
		}
		return s
	}
	for name, tt := range map[string]struct {
		live, next perigee.Manifest
		verdicts   []placement.Verdict
		want       string
	}{
		"local reads":              {live: database(""), next: database("local"), want: "can undo another user's change"},
		"the function's reads":     {live: database(""), next: worker, want: "can undo"},
		"reads at the primary":     {next: database("")},
		"callee with a residency":  {next: wasm("fn:auth"), want: "auth refuses calls"},
		"the same residency":       {next: wasm("fn:auth"), verdicts: onlyEurope},
		"unknown callee":           {next: container("", "fn:other")},
		"loop in WebAssembly":      {next: wasm("fn:back")},
		"loop in a Lambda image":   {next: container(perigee.ProtocolLambda, "fn:back")},
		"loop of another function": {next: wasm("fn:itself")},
		"loop through a container": {next: wasm("fn:rails"), want: "shop -> rails -> back -> shop"},
		"move into a container":    {live: wasm("fn:back"), next: container("", "fn:back"), want: "shop -> back -> shop"},
	} {
		tt.next.Name = "shop"
		c := manifestChange{live: &tt.live, next: &tt.next, verdicts: tt.verdicts, lookup: lookup}
		if got := strings.Join(c.notes(), "\n"); !strings.Contains(got, tt.want) || (tt.want == "" && got != "") {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
		c.live = c.next
		if got := c.notes(); got != nil {
			t.Errorf("%s: the next deploy repeats %q", name, got)
		}
	}
}

func TestDeployNotesOtherFunctionsOnNewHost(t *testing.T) {
	function := func(name, host, path string) admin.FunctionStatus {
		m := perigee.Manifest{Name: name, Routes: []perigee.Route{{Host: host, Path: path}}}
		return admin.FunctionStatus{Function: &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: m}}}
	}
	shop, staging := function("shop", "example.com", ""), function("shop-staging", "example.com", "/login")
	const note = "shop-staging, which gets the requests and cookies for example.com/login"
	for name, tt := range map[string]struct {
		deployed []admin.FunctionStatus
		want     string
	}{
		"first deploy": {[]admin.FunctionStatus{staging}, note},
		"changed host": {[]admin.FunctionStatus{function("shop", "", ""), staging}, note},
		"next deploy":  {[]admin.FunctionStatus{shop, staging}, ""},
		"another host": {[]admin.FunctionStatus{function("blog", "", "/login")}, ""},
	} {
		got := strings.Join(sharedHostNotes(&shop.Live.Manifest, tt.deployed, "edge.test"), "\n")
		if !strings.Contains(got, tt.want) || (tt.want == "" && got != "") {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
