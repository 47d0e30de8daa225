package spintoml

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/manifest/spin"
)

const minimal = `spin_manifest_version = 2
[[trigger.http]]
route = "/..."
component = "a"
[component.a]
source = "a.wasm"
`

func TestUnsupportedInputIsRefusedByName(t *testing.T) {
	replace := func(old, with string) string { return strings.Replace(minimal, old, with, 1) }
	for _, tt := range [][2]string{
		{replace("2", "'1'"), "spin_manifest_version"},
		{replace(`"/..."`, "{private = true}"), "route must be a path"},
		{replace(`"/..."`, "'/a b'"), `route "/a b"`},
		{replace(`"a"`, "'b'"), `component "b"`},
		{replace(`"a"`, "'a'\nexecutor.type = 'wagi'"), "executor.type"},
		{replace(`"a.wasm"`, "{url = 'https://example.com/a.wasm'}"), "source must be a local file"},
		{minimal + "[component.b]\nsource = 'b.wasm'", "has a, b"},
		{minimal + "[[trigger.redis]]\nchannel = 'c'", "trigger.redis"},
		{minimal + "[application.trigger.http]\nbase = '/x'", "http.base"},
		{minimal + "[variables]\nv = {}", "variables.v must have"},
		{minimal + "ai_models = ['m']", "ai_models"},
		{minimal + "dependencies.'x:y' = '1'", "dependencies"},
		{minimal + "sqlite_database = ['default']", "component.a.sqlite_database "},
		{minimal + "variables.v = '{{ w }}'", `"w" is not declared`},
		{minimal + "variables.v = '{{ w'", "no matching"},
		{minimal + "files = [{source = 'x'}]", "component.a.files[0]"},
		{minimal + "build.command = 1", "component.a.build.command"},
		{minimal + "key_value_stores = 1", "spin.toml:7:"},
	} {
		if _, err := Parse(FileName, []byte(tt[0])); err == nil || !strings.Contains(err.Error(), tt[1]) {
			t.Errorf("got %v, want an error with %s", err, tt[1])
		}
	}
}

func TestEachBuildCommandStartsInWorkdirUntilOneFails(t *testing.T) {
	app, err := Parse(FileName, []byte(minimal+`build = {workdir = "it's", command = ["cd .. # up", 'basename "$PWD"', "false", "true; echo late"]}`))
	if err != nil {
		t.Fatal(err)
	}

	build := exec.Command("sh", "-c", app.Build)
	build.Dir = t.TempDir()
	if err := os.Mkdir(filepath.Join(build.Dir, "it's"), 0o700); err != nil {
		t.Fatal(err)
	}
	if out, err := build.Output(); err == nil || string(out) != "it's\n" {
		t.Errorf("got %q, %v", out, err)
	}
}

func TestAllowedHostsBecomeOutboundRules(t *testing.T) {
	for entry, want := range map[string]string{
		"https://*.example.com/": "[https://*.example.com] true",
		"https://example.com:*":  "[https://example.com] false",
		"*://example.com:81":     "[http://example.com:81 https://example.com:81 tcp://example.com:81] true",
		"https://*:*":            "[https://*] true",
		"*://*:*":                "[*] false",
	} {
		if rules, exact, err := OutboundRules(entry); fmt.Sprint(rules, exact) != want {
			t.Errorf("%s: got %v %v, %v, want %s", entry, rules, exact, err, want)
		}
	}

	for _, entry := range []string{"example.com", "http://self", "http://a.spin.internal", "redis://example.com", "tcp://*:*", "http://example.com:1..9", "*://192.0.2.0/24:80"} {
		if rules, _, err := OutboundRules(entry); err == nil {
			t.Errorf("%s became %v", entry, rules)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(minimal + "files = ['*', {source = 'a', destination = '/'}]\nallowed_outbound_hosts = ['*://a:1']\nvariables.v = '{{ v }}'\n[variables]\nv.default = ''")
	f.Fuzz(func(t *testing.T, text string) {
		app, err := Parse(FileName, []byte(text))
		if err != nil {
			return
		}

		for _, entry := range app.Component.Hosts {
			if rules, _, err := OutboundRules(entry); err == nil && len(rules) == 0 {
				t.Errorf("%q was dropped", entry)
			}
		}
		for _, route := range app.Routes {
			if (spin.Env{spin.RoutesKey: route}).Match(route) == nil {
				t.Errorf("%q does not match itself", route)
			}
		}
	})
}
