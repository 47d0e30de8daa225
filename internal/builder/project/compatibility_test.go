package project

import (
	"fmt"
	"strings"
	"testing"
)

func TestProjectKeepsTheDefaultsOfItsRelease(t *testing.T) {
	for _, tt := range []struct {
		project     files
		before, now string
	}{
		{files{"index.js": worker}, `"near":"client"`, `"near":""`},
		{files{"index.js": worker}, "hostSetsUserAgent = true", ""},
		{files{"index.js": worker, "seed.js": "", "Procfile": "release: node seed.js"}, "does not run with the defaults", `"release":"node seed.js"`},
		{files{"index.js": worker, "Procfile": "release: npx knex migrate:latest"}, "does not run with the defaults", "does not run a file"},
		{files{"index.js": worker, "dist/_worker.js": worker}, `"source":"index.js"`, `"source":"dist/_worker.js"`},
		{files{"wrangler.toml": "pages_build_output_dir = 'p'", "p/a": ""}, "", `"pages":true`},
	} {
		for release, texts := range map[string][2]string{"0.3": {tt.before, tt.now}, "0.4": {tt.now, tt.before}} {
			tt.project["perigee.toml"] = fmt.Sprintf("compatibility = %q", release)
			summary, script, err := describe(tt.project.write(t))
			if got := fmt.Sprint(summary, script, err); !strings.Contains(got, texts[0]) || (texts[1] != "" && strings.Contains(got, texts[1])) {
				t.Errorf("%s: got %s and error %v, want %q and not %q", release, summary, err, texts[0], texts[1])
			}
		}
	}
}

func TestManifestKeyOverridesTheInheritedRelease(t *testing.T) {
	project := wranglerProject(`"name": "shop"`)
	project["perigee.toml"] = "environments.staging.compatibility = '0.4'"
	for environment, want := range map[string]string{"": "0.3", "staging": "0.4"} {
		o := Options{Compatibility: "0.3"}
		o.Environment.Name = environment
		p, err := Load(project.write(t), o)
		if err != nil {
			t.Fatal(err)
		}
		if p.Manifest.Compatibility != want || p.TakesAllSecrets() != (want == "0.4") {
			t.Errorf("%q: got %s, and all secrets: %v", environment, p.Manifest.Compatibility, p.TakesAllSecrets())
		}
	}
}

func TestProjectOfUnknownReleaseGetsAWarningInsteadOfARefusal(t *testing.T) {
	for _, line := range []string{"npx knex migrate:latest", "./migrate.sh $URL"} {
		summary, _, err := describe(files{"index.js": worker, "Procfile": "release: " + line}.write(t))
		if err != nil || !strings.Contains(summary, "is refused") {
			t.Errorf("%s: got %s and error %v", line, summary, err)
		}
	}
}

func TestUnambiguousProjectFilesAreAccepted(t *testing.T) {
	for want, project := range map[string]files{
		`"name":"my-shop"`:         wranglerProject(`"name": "My Shop"`),
		"the class Old is ignored": wranglerProject(`"migrations": [{"tag": "v1", "new_classes": ["Old", "Older"]}]`),
		"files[index.html]":        {".vercelignore": "node_modules\\\r\nnotes\\", "api/a.js": worker, "index.html": "", "notes/a": ""},
		`"name":"s"`:               serverlessProject("resources: {Conditions: {C: !Equals [a, a]}}", "condition: C", ""),
	} {
		if summary, _, err := describe(project.write(t)); err != nil || !strings.Contains(summary, want) || strings.Contains(summary, `"objects"`) {
			t.Errorf("got %s and error %v, want %s", summary, err, want)
		}
	}
}

func TestConditionIsAcceptedOnlyIfItAlwaysHolds(t *testing.T) {
	for condition, want := range map[string]bool{
		"!Equals [1, '1']":                               true,
		"{'Fn::Not': [!Equals [a, b]]}":                  true,
		"!Or [!Equals [!Ref Stage, a], !Condition Yes]":  true,
		"!And [!Equals [!Ref Only, a], !Condition Yes]":  true,
		"!And [!Equals [!Ref Stage, a], !Condition Yes]": false,
		"!Equals [a, b]":                                 false,
		"!Not [!Equals [!Ref Stage, b]]":                 false,
		"!Equals [!Ref Stage, !Ref X]":                   false,
		"!Or [!Condition C, !Condition C]":               false,
	} {
		project := samProject("Condition: C", "", "", "")
		project["template.yaml"] += "\nParameters: {Stage: {Default: a}, Only: {AllowedValues: [a]}}\nConditions:\n  Yes: !Equals [a, a]\n  C: " + condition
		if _, err := Load(project.write(t), Options{}); (err == nil) != want || (err != nil && !strings.Contains(err.Error(), "Condition is")) {
			t.Errorf("%s: got error %v, want accepted: %v", condition, err, want)
		}
	}
}

func TestMaxConcurrencyAppliesOnlyWithNewDefaults(t *testing.T) {
	project := files{"a.js": worker, "wrangler.json": `{"main": "a.js", "queues": {"consumers": [{"queue": "jobs", "max_concurrency": 3}]}}`}
	for release, want := range map[string]int{"0.6": 0, "0.7": 3} {
		p, err := Load(project.write(t), Options{Compatibility: release})
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Manifest.On[0].Concurrency; got != want {
			t.Errorf("with the defaults of %s, the concurrency is %d, want %d", release, got, want)
		}
	}
}
