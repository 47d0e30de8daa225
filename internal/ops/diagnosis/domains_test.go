package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestWaitingDomainsAreAWarningOnlyIfTheClusterIsAtFault(t *testing.T) {
	for _, c := range []struct {
		issuer    perigee.NodeState
		unchecked bool
		warning   string
	}{
		{perigee.NodeAlive, false, ""},
		{perigee.NodeAlive, true, "repair its resolver"},
		{perigee.NodeDead, false, "no issuer runs"},
	} {
		v := viewOfManifests(resident("shop", "eu"))
		issuer := &perigee.Peer{State: c.issuer, Row: perigee.Row{Manifests: feature.Level}}
		issuer.NodeClaims = perigee.NodeClaims{ID: "fra-1", Region: "fra", Roles: []perigee.Role{perigee.RoleIssuer}}
		v.Observed.Nodes = map[perigee.NodeID]*perigee.Peer{"fra-1": issuer}
		progress := perigee.DomainProgress{State: perigee.DomainWaiting, Unchecked: c.unchecked}
		v.Desired.Domains = v.Desired.Domains.With(map[string][]*perigee.Domain{"tea.example": {{Function: "shop", DomainProgress: progress}}})

		var warnings string
		for _, p := range domainProblems(v) {
			if p.Severity == admin.SeverityWarning {
				warnings += p.Message
			}
		}
		if !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") {
			t.Errorf("%+v: the warnings are %q", c, warnings)
		}
	}
}
