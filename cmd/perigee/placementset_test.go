package main

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
)

// deployWithJurisdiction deploys a module with the jurisdiction that a Worker's build would record, which needs no engine.
func (s operatorShell) deployWithJurisdiction(dir, owner string) error {
	s.t.Helper()
	p, err := project.Load(dir, project.Options{})
	if err != nil {
		s.t.Fatal(err)
	}

	p.Manifest.Jurisdictions = []perigee.StoreJurisdiction{{Binding: "DB", Group: "eu27", Owner: owner}}
	archive, err := p.Pack(nil)
	if err != nil {
		s.t.Fatal(err)
	}
	_, err = s.Operator().Deploy(s.t.Context(), p.Manifest, archive.Digest, perigee.Bytes(archive.Size), archive.Open(), nil)
	return err
}

func TestPlacementKeepsStoresInTheirJurisdiction(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	t.Setenv(yesEnvVar, "1")
	const inside, refusal = "placement.residency = ['eu27']", "DB of shop has a jurisdiction"
	shop := s.project("shop", inside, "[sql.main]")

	s.expect(0, "deploy "+shop, "")
	s.expect(0, "placement set shop --residency europe", "")
	if err := s.deployWithJurisdiction(shop, ""); err == nil {
		t.Fatal("the jurisdiction was accepted despite a wider override")
	}

	s.expect(0, "placement set shop --manifest", "")
	if err := s.deployWithJurisdiction(shop, ""); err != nil {
		t.Fatal(err)
	}
	s.expect(1, "placement set shop --residency=", "", refusal)
	s.expect(0, "placement set shop --residency fra", "")
}

func TestOwnerKeepsSharedStoreInItsJurisdiction(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	t.Setenv(yesEnvVar, "1")
	const inside, refusal = "placement.residency = ['eu27']", "DB of shop has a jurisdiction"
	const shared = "sql.main.allowed_functions = ['shop']"

	s.expect(0, "deploy "+s.project("crm", inside, shared), "")
	if err := s.deployWithJurisdiction(s.project("shop", inside, "sql.main.function = 'crm'"), "crm"); err != nil {
		t.Fatal(err)
	}
	s.expect(1, "placement set crm --residency europe", "", refusal)
	s.expect(1, "deploy --allow-access "+s.project("crm", shared), "", refusal)

	s.remove("shop", "")
	s.expect(0, "deploy --allow-access "+s.project("crm", shared), "")
}

func TestRollbackKeepsStoresInTheirJurisdiction(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	t.Setenv(yesEnvVar, "1")

	s.expect(0, "deploy "+s.project("shop", "placement.residency = ['europe']", "[sql.main]"), "")
	if err := s.deployWithJurisdiction(s.project("shop", "placement.residency = ['eu27']", "[sql.main]"), ""); err != nil {
		t.Fatal(err)
	}
	s.expect(0, "rollback shop", "", "!loosens")
	fn, _, err := s.Operator().Function(t.Context(), "shop")
	if err != nil {
		t.Fatal(err)
	}
	if got := fn.Policy().Residency; len(fn.Live.Manifest.Jurisdictions) > 0 || !slices.Equal(got, []string{"eu27"}) {
		t.Fatalf("the residency is %q, and the jurisdictions are %v", got, fn.Live.Manifest.Jurisdictions)
	}

	s.expect(0, "rollback shop", "")
	s.expect(0, "rollback shop --placement manifest", "", `loosens the hard rule residency = \["eu27"\]`)
}
