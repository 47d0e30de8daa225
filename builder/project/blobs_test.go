package project

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestBlobStoresOfWranglerAndOfTheManifest(t *testing.T) {
	const plain, inEU = `{"binding": "FILES", "bucket_name": "user-files"}`, `{"binding": "FILES", "bucket_name": "a", "jurisdiction": "eu"}`
	const inS3 = "[blob.media]\nbinding = 'FILES'\nstore = 's3:main'\n"
	staging, preview := perigee.Environment{Name: "staging"}, perigee.Environment{Name: perigee.PreviewEnvironment, Branch: "x"}
	for _, tt := range []struct {
		bucket, manifest string
		environment      perigee.Environment
		want             string // the stores and the resource of FILES, or a part of the error
	}{
		{plain, "", perigee.Environment{}, `{"user-files":{}} user-files`},
		{plain, inS3, perigee.Environment{}, `{"media":{"binding":"FILES","store":"s3:main"}} media`},
		{plain, inS3, preview, `{"media":{"binding":"FILES"}} media`},
		{plain, inS3 + "[environments.staging]", staging, `{"media":{"binding":"FILES"}} media`},
		{plain, "[environments.preview.blob.media]\nstore = 's3:main'", preview, "a preview cannot use an external store"},
		{plain, "[blob.media]\nstore = 's3'", perigee.Environment{}, `write "s3:NAME"`},
		{plain, inS3 + "size = '1GiB'", perigee.Environment{}, "cannot be limited"},
		{plain, "blob.user-files.function = 'media'", perigee.Environment{}, `{"user-files":{"function":"media"}} user-files`},
		{plain, "blob.user-files.function = 'media'\n[environments.staging]", staging, `{"user-files":{"function":"media-staging"}}`},
		{plain, "blob.user-files.allowed_functions = ['thumbs']", perigee.Environment{}, `{"user-files":{"allowed_functions":["thumbs"]}}`},
		{plain, "blob.user-files.allowed_functions = ['thumbs']\n[environments.staging]", staging, `{"allowed_functions":["thumbs-staging"]}`},
		{plain, "[environments.staging]\nblob.user-files.allowed_functions = ['thumbs']", staging, `{"allowed_functions":["thumbs"]}`},
		{plain, "blob.user-files.allowed_functions = ['Not a name']", perigee.Environment{}, "allowed_functions[0]"},
		{plain, "blob.user-files.function = 'shop'", perigee.Environment{}, "names another function"},
		{plain, inS3 + "function = 'media'", perigee.Environment{}, "only the owner sets store"},
		{inEU, "", perigee.Environment{}, `placement.residency = ["eu27"]`},
		{inEU, "placement.residency = ['fra', 'eu']", perigee.Environment{}, `placement.residency = ["eu27"]`},
		{inEU, "placement.residency = ['fra']", perigee.Environment{}, `{"a":{}} a`},
	} {
		project := files{"wrangler.json": `{"name": "shop", "main": "a.js", "r2_buckets": [` + tt.bucket + `]}`, "a.js": "export default {}", "perigee.toml": tt.manifest}
		var got string
		if p, err := Load(project.write(t), Options{Environment: tt.environment}); err != nil {
			got = err.Error()
		} else {
			stores, _ := json.Marshal(p.Manifest.Blobs)
			got = string(stores) + " " + p.bindingByName("FILES").Resource
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%s with %q in %v: %s, want %s", tt.bucket, tt.manifest, tt.environment, got, tt.want)
		}
	}
}
