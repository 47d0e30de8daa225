package node

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
)

func TestNodeIsIsolatedWithoutPeersOrInMinority(t *testing.T) {
	for peers, isolated := range map[string]bool{
		"": false, "left left": false, "alive dead": false, "alive dead dead": false,
		"dead": true, "suspect dead": true, "alive dead dead dead": true,
	} {
		members := []gossip.Member{{Peer: &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "self"}, State: perigee.NodeAlive}}}
		for state := range strings.FieldsSeq(peers) {
			members = append(members, gossip.Member{Peer: &perigee.Peer{State: perigee.NodeState(state)}})
		}
		if err := checkMesh("self", members); (err != nil) != isolated {
			t.Errorf("with the peers %q: %v", peers, err)
		}
	}
}
