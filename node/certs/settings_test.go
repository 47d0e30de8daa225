package certs

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/test/member"
)

func TestChangedACMESettingsReachOtherIssuers(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	c := member.New(t, "shop.example")
	first := newSite(t, c, c.First, nil)
	first.Start()
	other := newSite(t, c, c.Add("wdc", perigee.RoleIssuer), nil)
	other.Start(other.issuer.Run)
	member.Wait(t, time.Minute, "both can get the account", func() bool {
		return len(first.issuer.encryptionRecipients(first.View(), first.issuer.accountEntryName())) == 2
	})

	// Each step is a restart of the first node with other settings.
	for _, settings := range []acme.Config{
		{Directory: ca.Directory()},
		{Directory: ca.Directory(), DNS: &acme.DNS{Key: "old"}},
		{Directory: ca.Directory(), DNS: &acme.DNS{Key: "new"}},
		{Directory: ca.Directory()},
		{Directory: acmetest.NewCA(t).Directory()},
		{Directory: ca.Directory()},
	} {
		client, err := acme.New(settings)
		if err != nil {
			t.Fatal(err)
		}
		s := NewIssuer(first.config, client)
		if err := s.registerAccount(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.startDueOrdersAndRotations(t.Context(), time.Now())
		s.wg.Wait()

		member.Wait(t, time.Minute, "the other issuer follows", func() bool {
			adopted := other.issuer.acmeClient.Load()
			return adopted != nil && sameJSON(adopted.Config(), settings)
		})
	}
}

func TestIssuersWithDifferentSettingsDoNotOverwriteEachOther(t *testing.T) {
	var a sharedAccount
	withDNS, without := acme.Config{Email: "a@shop.example", DNS: &acme.DNS{}}, acme.Config{Email: "b@shop.example"}
	a.declare("fra-1", withDNS)
	a.declare("wdc-1", without)

	if a.CA.DNS == nil || a.declare("fra-1", withDNS) || a.declare("wdc-1", without) {
		t.Errorf("the settings do not settle: %+v", a.CA)
	}
}
