package main

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestDeployWarnsIfStagingFunctionAcceptsCallsOnlyFromProduction(t *testing.T) {
	for _, tt := range []struct{ production, staging, want string }{
		{"shop", "shop", "shop may call it but shop-staging may not: set allowed_callers in [environments.staging]"},
		{"shop", "shop-staging", ""},
		{"shop shop-*", "shop shop-*", ""},
		{"", "", ""},
	} {
		production := &perigee.Manifest{Name: "billing", Private: true, AllowedCallers: strings.Fields(tt.production)}
		staging := &perigee.Manifest{Name: "billing-staging", Private: true, AllowedCallers: strings.Fields(tt.staging)}
		staging.Environment.Name = "staging"
		var out strings.Builder
		printInheritedCallers(&out, production, staging)
		if got := out.String(); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("callers %q in production and %q in staging: got %q, want %q", tt.production, tt.staging, got, tt.want)
		}
	}
}
