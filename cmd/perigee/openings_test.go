package main

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// remove removes a function, and waits until the node has applied that.
func (s operatorShell) remove(function, flags string) {
	s.expect(0, "rm "+function+" "+flags, "")
	err := s.eventually(func() error {
		if s.Members()[0].View().Desired.Functions[function] != nil {
			return errors.New("the function still exists")
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

func TestOverrideLastsAsLongAsTheData(t *testing.T) {
	s, backup := newOperatorShell(t, 1, t.TempDir()), filepath.Join(t.TempDir(), "nightly.backup")
	const kept = "its placement override stays in effect"
	dir := s.project("clinic", "[state.files]")
	s.expect(0, "deploy "+dir, "")
	s.expect(0, "state put clinic files k", "record")
	s.expect(0, "placement set clinic --residency europe", "")
	s.remove("clinic", "--data")
	s.expect(0, "deploy "+dir, "", "!loosens", "!"+kept)

	s.expect(0, "state put clinic files k", "record")
	s.expect(0, "backup create "+backup, "") // it predates the override
	s.expect(0, "placement set clinic --residency europe", "")

	s.remove("clinic", "")
	s.expect(1, "deploy "+s.project("clinic", "placement.forbid = ['lon']", "[state.files]"), "", "--placement keep")
	s.expect(0, "deploy "+dir, "", kept)

	s.expect(0, "restore "+backup+" --function clinic", "", "restored the code")
	s.expect(0, "deploy "+dir, "", kept)

	s.remove("clinic", "")
	s.expect(0, "restore "+backup+" --function clinic", "")
	s.expect(0, "deploy "+dir, "", kept)

	s.remove("clinic", "")
	s.expect(0, "deploy --placement manifest "+dir, "", "loosens the hard rule residency", "!"+kept)
}

func TestEnvironmentNamesTheProductionFunctionsThatItReaches(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	s.expect(0, "deploy "+s.project("ledger", "route = [{host = 'ledger.localhost'}]", "state.books.allowed_functions = ['site-staging']"), "")
	s.expect(0, "deploy --env staging "+s.project("api", "environments.staging.outbound = ['fn:ledger']"), "", `api-staging reaches the production function ledger \(calls`)

	for manifest, want := range map[string]string{
		"outbound = ['fn:ledger']":                             "!reaches", // it gets ledger-staging
		"outbound = ['fn:api']":                                "production function ledger through api-staging",
		"outbound = ['https://ledger.localhost']":              `production function ledger \(https`,
		"environments.staging.state.books.function = 'ledger'": `production function ledger \(bucket books`,
	} {
		s.expect(0, "deploy --env staging --rollout all --allow-missing "+s.project("site", manifest), "", want)
	}
}

func TestWildcardOfPrivateFunctionRefusesCallsFromOtherEnvironments(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	s.expect(0, "deploy "+s.project("ledger", "private = true", "allowed_callers = ['site*']"), "")

	var passesOn wasmtest.Module
	passesOn.Memory(1, 0)
	passesOn.Export("handle_request", 0, passesOn.Func(":I", 0, wasmtest.Const64(1)))
	passesOn.Export("handle_response", 0, passesOn.Func("ii:", 0))
	dir := s.project("site", "next = 'fn:ledger'", "environments.staging.next = 'fn:ledger'")
	write(t, filepath.Join(dir, "f.wasm"), string(passesOn.Bytes()))

	// The probe of a first deploy makes its call before the cluster knows the caller.
	s.expect(0, "deploy "+dir, "", "/: 200")
	s.expect(0, "deploy --env staging "+dir, "", "/: 403", "!reaches")
}

func TestRestoreOfRemovedFunctionNamesTheFunctionsThatItAdmits(t *testing.T) {
	s, backup := newOperatorShell(t, 1, t.TempDir()), filepath.Join(t.TempDir(), "nightly.backup")
	s.expect(0, "deploy "+s.project("shop", "state.orders.allowed_functions = ['agency']"), "")
	s.expect(0, "backup create "+backup, "")
	s.expect(0, "deploy --rollout all "+s.project("shop", "[state.orders]"), "")
	s.remove("shop", "")
	s.expect(0, "restore "+backup+" --function shop", "", "adds agency to state.orders.allowed_functions", "!adds a route")
}

func TestRestoreEndsPrivacyOnlyOfRemovedFunctionAndWithConsent(t *testing.T) {
	s, backup := newOperatorShell(t, 1, t.TempDir()), filepath.Join(t.TempDir(), "nightly.backup")
	s.expect(0, "deploy "+s.project("shop"), "")
	s.expect(0, "backup create "+backup, "")
	s.expect(0, "deploy --rollout all "+s.project("shop", "private = true"), "")
	s.expect(1, "restore "+backup+" --function shop", "", "admits callers")

	s.remove("shop", "")
	s.expect(1, "restore "+backup+" --function shop --yes", "", "--allow-access")
	s.expect(0, "restore "+backup+" --function shop --allow-access", "", "warning: .*(public|private)")
}
