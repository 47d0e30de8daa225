package admin

import (
	"crypto/ed25519"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestDefaultNearOfEarlierReleaseIsNoChangeOfPlacement(t *testing.T) {
	override := &perigee.Policy{Prefer: []string{"fra"}, Near: perigee.NearClient}
	earlier := perigee.Manifest{Name: "shop", Placement: perigee.Policy{Near: perigee.NearClient}}
	live := &FunctionStatus{Function: &perigee.Function{Live: &perigee.Revision{Manifest: earlier}, Placement: override}}
	m := &perigee.Manifest{Name: "shop"}
	if kept, err := (DeployOptions{}).Apart(m, live); err != nil || !sameJSON(kept, override) {
		t.Errorf("the override became %+v: %v", kept, err)
	}
	if err := CheckSplitManifest(&earlier, withEarlierNear(m, live)); err != nil || m.Placement.Near != "" {
		t.Errorf("%v; the caller's manifest has near = %q", err, m.Placement.Near)
	}
	m.Placement.Near = "fn:users"
	if _, err := (DeployOptions{}).Apart(m, live); err == nil {
		t.Error("a real change went unnoticed")
	}
}

func TestRollbackDoesNotRestoreAnExemptionFromThePin(t *testing.T) {
	live := &perigee.Function{Live: &perigee.Revision{Manifest: perigee.Manifest{Placement: perigee.Policy{Pin: []string{"fra"}}}}}
	kept := placementOverrideToKeep(live, &perigee.Policy{Pin: []string{"fra"}, PinExempt: []string{perigee.ExemptCache}})
	if kept == nil || len(kept.PinExempt) > 0 {
		t.Errorf("the override is %+v, want the pin without exemptions", kept)
	}
}

func TestRecordIsNotSentThroughANodeOfAnUnsupportedRelease(t *testing.T) {
	p := &UserClient{Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), Client: NewClient(answers{
		"/v1/functions/f": FunctionStatus{Function: &perigee.Function{Name: "f", Live: &perigee.Revision{}}, Revisions: []RevisionStatus{{}}},
		"/v1/status":      Status{Node: "fra-1", Version: "0.9.0", Manifests: 12},
	}, "test")}
	_, err := p.SetPlacement(t.Context(), "f", &perigee.Policy{Pin: []string{"fra"}, PinExempt: []string{perigee.ExemptFiles}}, "")
	if err == nil || !strings.Contains(err.Error(), "fra-1 runs release 0.9.0, which is too old") {
		t.Errorf("got %v", err)
	}
}
