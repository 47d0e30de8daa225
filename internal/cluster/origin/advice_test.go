package origin

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestDeniedCallOutsideProductionSuggestsCallingNonProductionFunction(t *testing.T) {
	staging := perigee.Environment{Of: "shop", Name: "staging"}
	preview := perigee.Environment{Of: "shop", Name: perigee.PreviewEnvironment, Branch: "cart"}
	for _, tt := range []struct {
		environment  perigee.Environment
		callee, want string
	}{
		{perigee.Environment{}, "stock", `list "fn:stock" under outbound in perigee.toml`},
		{staging, "stock", `deploy stock with --env staging and list "fn:stock-staging" under outbound in [environments.staging]`},
		{staging, "stock-staging", `list "fn:stock-staging" under outbound in [environments.staging]`},
		{preview, "stock", `deploy a preview of stock for the same branch, or list another environment of it under outbound in [environments.preview]`},
	} {
		if got := ListingAdvice(Origin{Scheme: Function, Host: tt.callee}, tt.environment); !strings.HasPrefix(got, tt.want) {
			t.Errorf("%s in %q: got %s, want %s", tt.callee, tt.environment.Name, got, tt.want)
		}
	}
}
