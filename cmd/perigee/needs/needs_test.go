package needs

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestEnvironmentThatCallsProductionIsOfferedItsOwnFunction(t *testing.T) {
	m := &perigee.Manifest{Name: "web-test", Outbound: []string{"fn:probe"}, Environment: perigee.Environment{Name: "test", Of: "web"}}
	for deployed, want := range map[string]string{
		"probe-test": `list "fn:probe-test" under outbound in [environments.test]`,
		"other-test": "not deployed: start it",
	} {
		lacks := Services(m, []*perigee.Manifest{{Name: deployed}}, "start it")
		if len(lacks) != 1 || !strings.Contains(lacks[0].Text, want) {
			t.Errorf("beside %s: got %v, want %q", deployed, lacks, want)
		}
	}
}
