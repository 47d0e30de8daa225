package bundle

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
)

func TestRecordTellsTheReleaseOfARevision(t *testing.T) {
	for i, tt := range []struct {
		change func(*perigee.Revision)
		want   string
	}{
		{func(*perigee.Revision) {}, ""},
		{func(r *perigee.Revision) { r.Manifest.Private = true }, ""},
		{func(r *perigee.Revision) { r.Manifest.Placement.Near = "" }, "0.4"},
		{func(r *perigee.Revision) { r.Commit = "abc" }, "0.4"},
		{func(r *perigee.Revision) { r.Manifest.Release = "migrate" }, "0.4"},
		{func(r *perigee.Revision) { r.Manifest.QueueExemptions = &perigee.QueueExemptions{} }, "0.4"},
		{func(r *perigee.Revision) { r.Commit, r.Manifest.Compatibility = "abc", "0.3" }, "0.3"},
		{func(r *perigee.Revision) { // as a node of 0.4 reports it
			r.Commit, r.Manifest.Build = "abc", WithCompatibilityComment(perigee.Manifest{Build: "make", Compatibility: "0.3"}).Build
		}, "0.3"},
	} {
		var rev perigee.Revision
		rev.Manifest.Placement.Near = perigee.NearClient
		tt.change(&rev)
		if got := CompatibilityOf(&rev); got != tt.want {
			t.Errorf("case %d: got %q, want %q", i, got, tt.want)
		}
	}
}

func TestGuestLibraryTellsTheReleaseOfABundle(t *testing.T) {
	for want, bundles := range map[string][]Bundle{
		"0.3": {{Wasm: []byte("handle_request")}, {Source: fstest.MapFS{"source.js": {}}}, {Source: fstest.MapFS{"runtime/_perigee/entry.py": {}}}},
		"0.4": {
			{Wasm: []byte("\x16perigee_watches_client\x00")},
			{Source: fstest.MapFS{"source.js": {Data: []byte("function dropAddedAddress({ url }) {}")}}},
			{Source: fstest.MapFS{"runtime/_perigee/command.py": {}}},
		},
	} {
		for i, b := range bundles {
			if got, err := b.Compatibility(); got != want || err != nil {
				t.Errorf("bundle %d of %s: got %q, %v", i, want, got, err)
			}
		}
	}
}

func TestOnlyNewDefaultsWaitForAllNodes(t *testing.T) {
	for release, want := range map[string]string{"0.3": "", "0.4": "", "0.5": `compatibility = "0.5"`} {
		if got := UnsupportedManifestKey(&perigee.Manifest{Compatibility: release}, 7); got != want {
			t.Errorf("%s: got %q, want %q", release, got, want)
		}
	}
}

func TestUnknownReleaseIsRefusedButStaysStored(t *testing.T) {
	m := DefaultManifest()
	m.Name, m.Wasm, m.Compatibility = "a", "a.wasm", "9.9"
	if err := CheckManifest(&m, nil); !strings.Contains(fmt.Sprint(err), "unknown release") {
		t.Errorf("got %v", err)
	}
	if err := CheckStoredManifest(&m); err != nil {
		t.Error(err)
	}
}
