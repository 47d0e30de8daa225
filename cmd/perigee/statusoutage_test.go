package main

import (
	"context"
	"maps"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/node/admin"
)

type fixedOutage freshdns.Outage

func (o fixedOutage) Outage(context.Context, string) freshdns.Outage { return freshdns.Outage(o) }

func TestStatusIsDegradedIfNobodyCanResolveLaunchedHost(t *testing.T) {
	certs := []admin.CertStatus{{Host: "*.fn.example.com", From: "public"}, {Host: "new.example.com", From: "cluster"}}
	for name, c := range map[string]struct {
		host   string
		outage freshdns.Outage
		nodes  []admin.NodeStatus
		want   admin.Verdict
	}{
		"record deleted":           {"shop.fn.example.com", freshdns.NoRecord, twoNameServers(), admin.VerdictDegraded},
		"last name server removed": {"shop.fn.example.com", freshdns.SilentServers, nil, admin.VerdictDegraded},
		"outdated resolver":        {"shop.fn.example.com", freshdns.NoOutage, twoNameServers(), admin.VerdictHealthy},
		"private DNS":              {"shop.fn.example.com", freshdns.NoRecord, nil, admin.VerdictHealthy},
		"not launched":             {"new.example.com", freshdns.NoRecord, twoNameServers(), admin.VerdictHealthy},
	} {
		functions := []admin.FunctionStatus{{Function: &perigee.Function{Name: "shop"}, URLs: []string{"https://" + c.host + "/"}}}
		problems := map[string]admin.Problem{}
		confirmOutages(t.Context(), fixedOutage(c.outage), c.nodes, "fn.example.com", launchedHosts(functions, certs), problems)

		if got := withProblems(admin.NewHealth(nil), slices.Collect(maps.Values(problems))); got.Verdict != c.want {
			t.Errorf("%s: got %+v, want %s", name, got, c.want)
		}
	}
}
