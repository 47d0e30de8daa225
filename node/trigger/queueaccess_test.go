package trigger

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func noScope(perigee.KeyID, string) bool { return false }

func TestSenderOfAnyReleaseNeedsConsent(t *testing.T) {
	listed := map[string][]string{"refunds": {"shop"}}
	for _, exemptions := range []*perigee.QueueExemptions{nil, {}, {Receivers: []string{"billing"}, Queues: []string{"refunds"}}} {
		shop := &perigee.Revision{Manifest: perigee.Manifest{Name: "shop", Outbound: []string{"fn:billing"}, QueueExemptions: exemptions}}
		for name, c := range map[string]struct {
			receiver perigee.Manifest
			want     SendVerdict
		}{
			"not listed":             {perigee.Manifest{}, NoConsent},
			"listed":                 {perigee.Manifest{AllowedSenders: listed}, Allowed},
			"private":                {perigee.Manifest{Private: true}, Private},
			"private, only a sender": {perigee.Manifest{Private: true, AllowedSenders: listed}, Private},
			"private, in both lists": {perigee.Manifest{Private: true, AllowedSenders: listed, AllowedCallers: []string{"shop"}}, Allowed},
		} {
			billing := c.receiver
			billing.Name = "billing"
			billing.On = []perigee.Trigger{{Queue: "refunds"}}
			billing.QueueExemptions = exemptions
			if got := DecideSend(shop, &billing, "refunds", noScope); got != c.want {
				t.Errorf("%s with %+v: got verdict %d, want %d", name, exemptions, got, c.want)
			}
		}
	}
}

func TestUpgradeNamesExemptSendersOfPrivateFunction(t *testing.T) {
	function := func(m perigee.Manifest) *perigee.Function {
		return &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}}
	}
	outbound := []string{"fn:billing"}
	billing := function(perigee.Manifest{Name: "billing", Private: true, AllowedSenders: map[string][]string{"refunds": {"shop*"}}})
	functions := []*perigee.Function{
		billing,
		function(perigee.Manifest{Name: "shop", Outbound: outbound}),
		function(perigee.Manifest{Name: "shop-new", Outbound: outbound, QueueExemptions: &perigee.QueueExemptions{}}),
		function(perigee.Manifest{Name: "blog", Outbound: outbound}),
	}
	if got := UnreportedExemptions(functions); len(got) != 1 || !strings.Contains(got[0], `add "shop" to allowed_callers`) {
		t.Errorf("got %q, want only shop", got)
	}

	billing.Live.Manifest.AllowedCallers = []string{"shop"}
	if got := UnreportedExemptions(functions); len(got) > 0 {
		t.Errorf("after the remedy: %q", got)
	}
}
