package record

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestPinWithExemptionsDoesNotSatisfyPlacementScope(t *testing.T) {
	eu := []string{"eu"}
	scope, policy := Scope{Placements: eu}, perigee.Policy{Pin: eu, PinExempt: []string{perigee.ExemptCache}}
	if scope.AllowsPlacement(&policy) {
		t.Error("responses may be stored outside the key's placements")
	}
	policy.Residency = eu
	if !scope.AllowsPlacement(&policy) {
		t.Error("the policy is rejected although its residency is within the key's placements")
	}
}
