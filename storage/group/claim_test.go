package group

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
)

const function = "shop"

func claims(id perigee.NodeID) perigee.NodeClaims {
	region, _, _ := strings.Cut(string(id), "-")
	return perigee.NodeClaims{ID: id, Region: perigee.Region(region)}
}

// Each new leader must be able to announce itself, even if its term does not fit into a Primary number.
func TestNewLeaderAnnouncesItselfEvenWithVeryLargeRaftTerm(t *testing.T) {
	group, nodes := newGroupID(1), []perigee.NodeID{"ams-1", "fra-1"}
	var h *perigee.Primary
	for i, term := range []uint64{2, maxClaimTerm - 1, maxClaimTerm, maxClaimTerm + 1, 1 << raftTermBits, 1<<raftTermBits + 1, 1 << 40} {
		leader, status := nodes[i%2], replica.Status{Group: group, Term: term}
		next := &perigee.Primary{Node: leader, Number: claimNumber(h, group, term)}
		if !claimIsOutdated(h, status, leader) || (h != nil && next.Number <= h.Number) || IDOf(next) != group {
			t.Fatalf("term %d: %+v does not supersede %+v", term, next, h)
		}
		if h = next; claimIsOutdated(h, status, leader) {
			t.Errorf("term %d: the leader announces itself again", term)
		}
		if !namesLaterLeader(h, replica.Status{Group: group, Term: 1}) {
			t.Errorf("term %d: the leader of term 1 announces itself without a check", term)
		}
	}
}
