package project

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/textforms"
)

func TestOnlyImportedProjectsWithoutOutboundLeaveTheNetworkUndecided(t *testing.T) {
	server := files{"package.json": `{"scripts": {"start": "node index.js"}}`, "index.js": listeningServer}
	for name, tt := range map[string]struct {
		project files
		want    bool
	}{
		"a server":               {server, true},
		"a server with a source": {server.with(files{"perigee.toml": "source = 'index.js'"}), true},
		"a Worker":               {files{"wrangler.toml": "main = 'index.js'", "index.js": worker}, true},
		"an empty list":          {server.with(files{"perigee.toml": "outbound = []"}), false},
		"written for Perigee":    {files{"perigee.toml": "source = 'index.js'", "index.js": worker}, false},
		"a site":                 {files{"index.html": "<title>a</title>"}, false},
	} {
		if got := loadOrFail(t, tt.project.write(t), Options{}).LeavesNetworkUndecided(); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestWrittenOutboundIsWhatTheNextDeployReads(t *testing.T) {
	for form, manifest := range textforms.Of("#:schema perigee.json\n[env]\nSIZE = 'größe'\n") {
		for _, rules := range [][]string{nil, {"*"}} {
			dir := files{
				"wrangler.toml": "main = 'index.js'\nservices = [{binding = 'API', service = 'api'}]",
				"index.js":      worker,
				"perigee.toml":  string(manifest),
			}.write(t)
			p := loadOrFail(t, dir, Options{})
			if err := p.WriteOutbound(rules); err != nil {
				t.Fatal(err)
			}

			next := loadOrFail(t, dir, Options{})
			want := append(rules, "fn:api")
			if !slices.Equal(p.Manifest.Outbound, want) || !slices.Equal(next.Manifest.Outbound, want) {
				t.Errorf("%s: got %q, and then %q, want %q", form, p.Manifest.Outbound, next.Manifest.Outbound, want)
			}
			if next.LeavesNetworkUndecided() || next.Manifest.Env["SIZE"] != "größe" {
				t.Errorf("%s: the manifest became %+v", form, next.Manifest)
			}
		}
	}
}
