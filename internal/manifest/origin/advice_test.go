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

func TestDeniedDatabaseOnLocalhostSuggestsSettingItsURL(t *testing.T) {
	for address, want := range map[string]string{
		"localhost:5432":      "set the database's URL",
		"[::1]:6379":          "set the database's URL",
		"localhost:8080":      `list "tcp://localhost:8080"`,
		"db.example.com:5432": `list "tcp://db.example.com:5432"`,
	} {
		o, err := FromTCPAddress(address)
		if got := DenialAdvice(o, perigee.Environment{}); err != nil || !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %s, %v, want %s", address, got, err, want)
		}
	}
}
