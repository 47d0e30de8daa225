package bundle

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// An outbound entry that an earlier release cannot parse counts as a key that it does not know.
func TestTCPOutboundIsUnsupportedOnOldNodes(t *testing.T) {
	m := &perigee.Manifest{Outbound: []string{"https://a.example", "tcp://db.example:5432"}}
	if got := UnsupportedManifestKey(m, 1); got != `outbound with "tcp://"` {
		t.Errorf("got %q", got)
	}
	if got := UnsupportedManifestKey(m, feature.Level); got != "" {
		t.Errorf("this release does not know %s", got)
	}
}

// TestEngineThatNeedsNewHostFunctionsRequiresAllNodesUpgraded checks that only engines with the host call wait for all nodes to
// be upgraded.
func TestEngineThatNeedsNewHostFunctionsRequiresAllNodesUpgraded(t *testing.T) {
	first, err := perigee.ParseDigest(firstJavaScriptEngineDigest)
	if err != nil {
		t.Fatal(err)
	}
	python, err := perigee.ParseDigest(embeddedPythonEngineDigest)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		source string
		engine perigee.Digest
		want   string
	}{
		{"app.ts", first, ""},
		{"app.py", python, engineManifestKey},
		{"app.py", perigee.Digest{1}, ""},
		{"app.ts", perigee.Digest{1}, engineManifestKey},
	} {
		if got := UnsupportedManifestKey(&perigee.Manifest{Source: tt.source, Engine: tt.engine}, 3); got != tt.want {
			t.Errorf("%s on %s: got %q, want %q", tt.source, tt.engine.Short(), got, tt.want)
		}
	}
}

func TestNewHostCallsAndPagesDefaultsRequireAllNodesUpgraded(t *testing.T) {
	for _, m := range []*perigee.Manifest{{FeatureLevel: uint32(feature.Argon2)}, {Assets: perigee.Assets{Pages: true}}} {
		if old, current := UnsupportedManifestKey(m, 6), UnsupportedManifestKey(m, feature.Level); old == "" || current != "" {
			t.Errorf("level 6 lacks %q and this release lacks %q", old, current)
		}
	}
}

func TestProgramWithEventConnectionsIsRefusedOnLevel7(t *testing.T) {
	m := &perigee.Manifest{FeatureLevel: uint32(feature.EventConnections)}
	if old, current := UnsupportedManifestKey(m, 7), UnsupportedManifestKey(m, feature.Level); old == "" || current != "" {
		t.Errorf("level 7 lacks %q, and this release %q", old, current)
	}
}

func TestSiteWithoutProgramNeedsUpgradedNodesWithAnyDefaults(t *testing.T) {
	m := &perigee.Manifest{Wasm: SiteWasm, Files: "public", Compatibility: "0.7"}
	if level := NeededLevel(m); level != 11 {
		t.Errorf("got level %d", level)
	}
}
