//go:build linux

package chaos

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/node/admin"
)

// killDuringPartition leaves trio without a majority. The partition ends first, so a replica that has missed writes must form
// a majority with the only other one that has them.
func (r *run) killDuringPartition(victim *cluster.Member, others []*cluster.Member) *cluster.Member {
	r.Lab.Partition([]*lab.Node{victim.Node}, r.allBut(victim))
	r.hold(others)
	first := r.rng.IntN(2)
	killed, survivor := others[first], others[1-first]
	killed.Kill()
	r.Lab.Heal()
	r.hold([]*cluster.Member{victim, survivor})
	r.must(killed.Restart(r.Context()))
	return nil
}

// pauseDuringBrokenLink pauses a node while the link between the other two replicas is cut.
func (r *run) pauseDuringBrokenLink(victim *cluster.Member, others []*cluster.Member) *cluster.Member {
	r.Lab.Partition([]*lab.Node{others[0].Node}, []*lab.Node{others[1].Node})
	defer r.Lab.Heal()
	return r.pause(victim, others) // the fourth node relays between them
}

// revertVoter starts a voter of trio from an old image while the primary is down and the third voter lags. The two must not
// serve without the writes that they lack.
func (r *run) revertVoter(*cluster.Member, []*cluster.Member) *cluster.Member {
	voters, ofPair := r.replicas(trio), r.replicas(pair)
	i := slices.IndexFunc(voters, func(m *cluster.Member) bool { return !slices.Contains(ofPair, m) })
	reverted, primary, lagging := voters[i], voters[(i+1)%3], voters[(i+2)%3]
	r.movePrimary(trio, primary)
	reverted.Kill()
	r.shell(reverted, "cp -a data image")
	before := r.lastRunSeen(lagging, reverted.ID)
	r.must(reverted.Restart(r.Context()))
	r.until(patience, "the third voter has seen the restart", func() error {
		if r.lastRunSeen(lagging, reverted.ID) == before {
			return errors.New("it has not")
		}
		return nil
	})
	r.settle()

	r.Lab.Partition([]*lab.Node{lagging.Node}, r.allBut(lagging))
	r.hold([]*cluster.Member{primary, reverted})
	primary.Kill()
	reverted.Kill()
	r.shell(reverted, "rm -r data && mv image data")
	r.Lab.Heal()
	r.must(reverted.Restart(r.Context()))
	r.awaitMatchingReport(lagging, func(p admin.Problem) bool { return strings.Contains(p.Message, "old copy of its disk") }, admin.ProblemStateUnavailable)
	r.must(primary.Restart(r.Context()))
	return reverted
}

// lastRunSeen returns the ID of the last start of a peer that a node has recorded.
func (r *run) lastRunSeen(m *cluster.Member, peer perigee.NodeID) uint64 {
	data, err := os.ReadFile(filepath.Join(m.Dir, "data/buckets/marks.json"))
	r.must(err)
	var marks struct {
		Peers map[perigee.NodeID]struct{ Run uint64 }
	}
	r.must(json.Unmarshal(data, &marks))
	return marks.Peers[peer].Run
}

func (r *run) shell(m *cluster.Member, script string) {
	_, err := m.Run(r.Context(), "sh", "-c", script)
	r.must(err)
}
