package certs

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/test/member"
)

func TestOrderWaitsUntilEveryNameServerHasDNSChallenge(t *testing.T) {
	t.Parallel()
	s, rest := certified(t, acmetest.NewCA(t), "wdc")
	await := func(within time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), within)
		defer cancel()
		return s.issuer.awaitNameServers(ctx, "shop.example", "proof")
	}
	if err := await(time.Millisecond); err == nil || !strings.Contains(err.Error(), "none is running") {
		t.Errorf("without a name server: %v", err)
	}
	other := rest[0].issuer
	other.cfg.Gossip.SetRow(func(r *perigee.Row) { r.DNS, r.Zones = ":53", map[string]uint32{"shop.example": 0} })
	member.Wait(t, time.Minute, "the name server is known", func() bool { return s.View().Observed.Nodes[other.self()].DNS != "" })
	if err := await(100 * time.Millisecond); err == nil || !strings.Contains(err.Error(), string(other.self())) {
		t.Errorf("before the challenge is published: %v", err)
	}
	s.issuer.cfg.Gossip.SetRow(func(r *perigee.Row) { r.Challenges = map[string]string{"shop.example": "proof"} })
	if err := await(time.Minute); err != nil {
		t.Error(err)
	}
}
