package diagnosis

import (
	"fmt"
	"strings"
	"testing"
	"time"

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
		for _, p := range domainProblems(v, time.Now()) {
			if p.Severity == admin.SeverityWarning {
				warnings += p.Message
			}
		}
		if !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") {
			t.Errorf("%+v: the warnings are %q", c, warnings)
		}
	}
}

// domainWarnings returns the warnings about a function's domains, in a cluster whose issuer runs.
func domainWarnings(now time.Time, domains ...*perigee.Domain) (warnings string) {
	v := viewOfManifests(perigee.Manifest{Name: "shop"})
	issuer := &perigee.Peer{State: perigee.NodeAlive}
	issuer.NodeClaims = perigee.NodeClaims{ID: "fra-1", Region: "fra", Roles: []perigee.Role{perigee.RoleIssuer}}
	v.Observed.Nodes = map[perigee.NodeID]*perigee.Peer{"fra-1": issuer}

	claims := map[string][]*perigee.Domain{}
	for i, d := range domains {
		d.Host, d.Function = fmt.Sprint("www.customer", i, ".example"), "shop"
		claims[d.Host] = []*perigee.Domain{d}
	}
	v.Desired.Domains = v.Desired.Domains.With(claims)
	v.Desired = perigee.NewDesired(*v.Desired)

	for _, p := range domainProblems(v, now) {
		if p.Severity == admin.SeverityWarning {
			warnings += p.Message
		}
	}
	return warnings
}

func TestRenewalsAreAWarningIfTheyFailFromACommonCause(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()

	// certified returns domains whose certificates of 90 days were issued at even intervals between two ages.
	certified := func(n int, newest, oldest time.Duration, found ...string) (domains []*perigee.Domain) {
		for i := range n {
			issued := now.Add(-newest - (oldest-newest)/time.Duration(n)*time.Duration(i))
			p := perigee.DomainProgress{
				State:    perigee.DomainActive,
				Verified: 1,
				Issued:   issued.UnixMicro(),
				RenewAt:  issued.Add(60 * day).UnixMicro(),
				Expires:  issued.Add(90 * day).UnixMicro(),
			}
			if len(found) > 0 {
				p.State, p.Found = perigee.DomainWaiting, []string{found[i%len(found)]}
			}
			domains = append(domains, &perigee.Domain{DomainProgress: p, Certificate: &perigee.WebEntry{}})
		}
		return domains
	}

	for name, c := range map[string]struct {
		healthy, overdue []*perigee.Domain
		warns            bool
	}{
		"all are renewed":            {certified(600, 0, 60*day), nil, false},
		"due since this morning":     {nil, certified(20, 60*day+time.Hour, 60*day+2*time.Hour), false},
		"none for four days":         {certified(560, 4*day, 60*day), certified(40, 60*day, 64*day), true},
		"an import failed weeks ago": {certified(100, 0, 60*day), certified(500, 80*day, 81*day), true},
		"the only customer":          {nil, certified(1, 62*day, 62*day), true},
		"a gateway's address gone":   {certified(560, 4*day, 60*day), certified(40, 60*day, 64*day, "A 192.0.2.1"), true},
		"two customers' faults":      {certified(5, 0, 60*day), certified(2, 62*day, 70*day), false},
		"a few among many":           {certified(600, 0, 60*day), certified(15, 61*day, 90*day), false},
		"the last of an import":      {certified(600, 3*day, 5*day), certified(3, 62*day, 62*day), false},
		"customers have left":        {nil, certified(4, 62*day, 70*day, "A 192.0.2.1", "A 192.0.2.2"), false},
	} {
		got := domainWarnings(now, append(c.healthy, c.overdue...)...)
		if strings.Contains(got, "renewals fail") != c.warns {
			t.Errorf("%s: the warnings are %q", name, got)
		}
	}
}

func TestSuspendedDomainsAreAWarning(t *testing.T) {
	suspended := &perigee.Domain{DomainProgress: perigee.DomainProgress{State: perigee.DomainFailing, Verified: 1, Suspended: 2}}
	if got := domainWarnings(time.Now(), suspended); !strings.Contains(got, "max_domains, so 1 of them are not served") {
		t.Errorf("the warnings are %q", got)
	}
}
