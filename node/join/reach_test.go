package join

import (
	"net/http"
	"net/netip"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/member"
)

func TestUnreachableNodeJoinsOnlyIfItCanUseRelays(t *testing.T) {
	addr := netip.MustParseAddrPort("203.0.113.7:7443")
	for name, c := range map[string]struct {
		change       func(*perigee.Peer)
		acceptsRelay bool
		status       int
		refusal      string
	}{
		"behind NAT":           {func(*perigee.Peer) {}, true, http.StatusConflict, ""},
		"the address is taken": {func(p *perigee.Peer) { p.Addr = addr }, true, http.StatusConflict, "fra-1 has the same address"},
		"an explicit address":  {func(*perigee.Peer) {}, false, http.StatusConflict, "without --advertise"},
		"an invalid address":   {func(*perigee.Peer) {}, true, http.StatusBadRequest, "no good"},
	} {
		p := &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "fra-1"}, State: perigee.NodeAlive}
		c.change(p)
		view := &perigee.View{Desired: &perigee.Desired{}, Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{p.ID: p}}}
		r := reachabilityChecker{view: func() *perigee.View { return view }}
		if err := r.admitBehindNAT(newRequestError(c.status, "no good"), "new-1", addr, c.acceptsRelay); c.refusal != "" {
			member.WantErr(t, name, err, "no good", c.refusal)
		} else if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
