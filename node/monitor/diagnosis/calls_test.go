package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestStatusNamesStoreThatIsNoLongerShared(t *testing.T) {
	function := func(name string, d perigee.Database) *perigee.Function {
		return &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: perigee.Manifest{Name: name, SQL: map[string]perigee.Database{"main": d}}}}
	}
	for want, other := range map[string]*perigee.Function{
		"":                       function("shop", perigee.Database{AllowedFunctions: []string{"page"}}),
		"shop does not let page": function("shop", perigee.Database{}),
		"which is not deployed":  function("blog", perigee.Database{}),
	} {
		functions := map[string]*perigee.Function{"page": function("page", perigee.Database{Function: "shop"}), other.Name: other}
		var got string
		for _, p := range refusedStoreProblems(&perigee.View{Desired: &perigee.Desired{Functions: functions}}) {
			got += p.Message
		}
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
