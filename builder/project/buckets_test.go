package project

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestBucketsOfWranglerAndOfTheManifest(t *testing.T) {
	const id = "0f2ac74b498b48028cb68387c421e279"
	const one, shared = `{"binding": "KV", "id": "` + id + `"}`, "[state.results]\nbinding = 'KV'\nfunction = 'monitor'\n"
	const copyID = `"id":"staging-12b7403b27c114b1"` // deployed functions compare it, so it must not change
	for _, tt := range []struct {
		namespaces, manifest, environment string
		want                              string // the buckets and the resource of KV, or a part of a warning or of the error
	}{
		{one, "", "", `{"kv":{"id":"` + id + `"}} kv`},
		{one, "state.kv.id = 'mine'", "", `{"kv":{"id":"mine"}} kv`},
		{`{"binding": "A", "id": "` + id + `"},` + one, "", "", `{"a":{"id":"` + id + `"}} a`},
		{`{"binding": "A", "id": "<ID>"}, {"binding": "KV", "id": "<ID>"}`, "", "", "the buckets a and kv are separate"},
		{one, shared + "[environments.staging]", "staging", `{"results":{"binding":"KV",` + copyID + `,"function":"monitor-staging"}} results`},
		{one, "state.kv.allowed_functions = ['web']\n[environments.staging]", "staging", `{"kv":{` + copyID + `,"allowed_functions":["web-staging"]}}`},
		{one, "[environments.staging]", "staging", `{"kv":{"id":"staging-`},
		{one, shared + "ttl = '1h'", "", "only the owner sets"},
		{one, shared + "reads = 'local'", "", "only the owner of a bucket"},
		{one, shared + "[[on]]\nstate = 'results'", "", "move the trigger there"},
	} {
		project := files{"wrangler.json": `{"name": "page", "main": "a.js", "kv_namespaces": [` + tt.namespaces + `]}`, "a.js": "export default {}", "perigee.toml": tt.manifest}
		var got string
		if p, err := Load(project.write(t), Options{Environment: perigee.Environment{Name: tt.environment}}); err != nil {
			got = err.Error()
		} else {
			buckets, _ := json.Marshal(p.Manifest.State)
			got = string(buckets) + " " + p.bindingByName("KV").Resource + " " + strings.Join(p.warnings, " ")
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%s with %q: %s, want %s", tt.namespaces, tt.manifest, got, tt.want)
		}
	}
}
