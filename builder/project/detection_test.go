package project

import (
	"fmt"
	"strings"
	"testing"
)

func TestProcfileReleaseRunsOrIsRefused(t *testing.T) {
	released := func(line string) files {
		return files{"index.js": worker, "seed.js": "", "Procfile": "release: " + line}
	}

	expectPacked(t, released("node seed.js"), `"release":"node seed.js"`)
	expectPacked(t, released("npx knex migrate:latest"), "refused", "does not run a file")
	expectPacked(t, released("./migrate.sh $URL"), "refused", "needs a shell")
}

func TestPagesProjectIsDetected(t *testing.T) {
	expectPacked(t, files{"index.js": worker, "dist/_worker.js": worker}, `"source":"dist/_worker.js"`)
	expectPacked(t, files{"wrangler.toml": "pages_build_output_dir = 'p'", "p/a": ""}, `"pages":true`)
}

func TestRetiredCompatibilityKeySelectsNothing(t *testing.T) {
	withManifest := func(text string) files { return wranglerProject(`"name": "shop"`).withManifest(text) }

	// A deploy tells from the key whether the author has accepted today's defaults.
	for text, want := range map[string]string{"": "", "compatibility = '0.10'": "0.10", "environments.staging.compatibility = '0.10'": "0.10"} {
		p := loadOrFail(t, withManifest(text).write(t), stagingOptions)
		if p.Manifest.Compatibility != want || !p.TakesAllSecrets() {
			t.Errorf("%q: got %q, and all secrets: %v", text, p.Manifest.Compatibility, p.TakesAllSecrets())
		}
	}

	if p := loadOrFail(t, withManifest("").write(t), Options{Dev: true}); p.Manifest.Compatibility != "0.10" {
		t.Errorf("dev would ask for consent: got %q", p.Manifest.Compatibility)
	}

	for _, key := range []string{"compatibility", "environments.staging.compatibility"} {
		for _, value := range []string{"0.9", "0.3", "0.11", ""} {
			expectPacked(t, withManifest(fmt.Sprintf("%s = %q", key, value)), "refused", key, `write "0.10"`)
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

func TestMaxConcurrencyLimitsTheConsumer(t *testing.T) {
	project := files{"a.js": worker, "wrangler.json": `{"main": "a.js", "queues": {"consumers": [{"queue": "jobs", "max_concurrency": 3}]}}`}
	if got := loadOrFail(t, project.write(t), Options{}).Manifest.On[0].Concurrency; got != 3 {
		t.Errorf("the concurrency is %d, want 3", got)
	}
}
