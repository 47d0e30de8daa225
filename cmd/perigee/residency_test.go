package main

import "testing"

func TestOnlyExistingResidencyMayBeEU(t *testing.T) {
	s := newOperatorShell(t, 1, t.TempDir())
	t.Setenv(yesEnvVar, "1")
	const (
		ambiguous = "placement.residency = ['eu']"
		advice    = `London, Zurich.: write "eu27" for the European Union, or "europe" for the continent`
	)

	shop := s.project("shop", ambiguous)
	s.expect(1, "plan "+shop, "", advice)
	s.expect(1, "deploy "+shop, "", advice)
	s.expect(0, "deploy --dry-run "+shop, "", advice)

	s.expect(0, "deploy "+s.project("shop", "placement.residency = ['europe']", "placement.warm.europe = 1"), "", "!London")
	s.expect(0, "placement show shop", "", `residency = \["eu"\]`)

	shop = s.project("shop", ambiguous)
	s.expect(0, "plan "+shop, "", advice)
	s.expect(0, "deploy "+shop, "")
	s.expect(0, "deploy --env staging "+shop, "")
	s.expect(0, "deploy --preview=fix "+shop, "")
	s.expect(0, "placement set shop --max 3", "")
	s.expect(0, "placement set shop --manifest", "")

	s.expect(0, "deploy "+s.project("shop", "placement.residency = ['eu27']"), "")
	s.expect(1, "placement set shop --residency eu", "", advice)
	s.expect(0, "rollback shop --allow-access", "")
}
