package queueaccess

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func noScope(perigee.KeyID, string) bool { return false }

// redeploy returns m as it is signed when it replaces live.
func redeploy(live *perigee.Manifest, m perigee.Manifest) *perigee.Manifest {
	m.QueueExemptions = Carry(live, &m)
	return &m
}

func TestSenderDeployedByEarlierReleaseKeepsQueueAccessAfterRedeploy(t *testing.T) {
	shop := perigee.Manifest{Name: "shop", Outbound: []string{"fn:billing"}}
	billing := perigee.Manifest{Name: "billing", On: []perigee.Trigger{{Queue: "refunds"}}}
	closed, private := billing, billing
	closed.AllowedSenders, private.Private = map[string][]string{"refunds": nil}, true
	privateWith := func(callers []string, senders map[string][]string) *perigee.Manifest {
		m := private
		m.AllowedCallers, m.AllowedSenders = callers, senders
		return redeploy(&private, m)
	}
	for name, c := range map[string]struct {
		sender, receiver *perigee.Manifest
		want             Verdict
	}{
		"both from an earlier release": {&shop, &billing, Exempt},
		"both redeployed twice":        {redeploy(redeploy(&shop, shop), shop), redeploy(redeploy(&billing, billing), billing), Exempt},
		"after revisions without the pair": {
			redeploy(redeploy(&shop, perigee.Manifest{Name: "shop"}), shop), redeploy(redeploy(&billing, perigee.Manifest{Name: "billing"}), billing), Exempt},
		"new sender":              {redeploy(nil, shop), &billing, NoConsent},
		"new entry in outbound":   {redeploy(&perigee.Manifest{Name: "shop"}, shop), &billing, NoConsent},
		"new receiver":            {&shop, redeploy(nil, billing), NoConsent},
		"new queue":               {&shop, redeploy(&perigee.Manifest{Name: "billing"}, billing), NoConsent},
		"list added":              {&shop, redeploy(&billing, closed), NoConsent},
		"list added, and removed": {&shop, redeploy(redeploy(&billing, closed), billing), NoConsent},
		"private receiver":        {&shop, &private, Exempt},
		"private, redeployed":     {redeploy(&shop, shop), privateWith(nil, nil), Exempt},
		"private, new sender":     {redeploy(nil, shop), &private, Private},
		"private, new receiver":   {&shop, redeploy(nil, private), Private},
		"private, other callers":  {&shop, privateWith([]string{"blog"}, nil), Private},
		"private, no callers":     {&shop, privateWith([]string{}, nil), Private},
		"private, other senders":  {&shop, privateWith(nil, map[string][]string{"refunds": {"blog"}}), Private},
		"private, listed sender":  {&shop, privateWith(nil, map[string][]string{"refunds": {"shop"}}), Allowed},
	} {
		if got := Decide(&perigee.Revision{Manifest: *c.sender}, c.receiver, "refunds", noScope); got != c.want {
			t.Errorf("%s: got verdict %d, want %d", name, got, c.want)
		}
	}
}
