package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

// Propagation describes how quickly deploys propagated.
type Propagation struct {
	Times          []time.Duration // sorted times from submission until a node has stored and applied the deploy
	Missed         int             // deliveries to live nodes that did not happen within a minute
	EventTraceHash uint64
}

// Percentile returns the time within which the given fraction of deliveries completed.
func (s Propagation) Percentile(share float64) time.Duration {
	return stats.Quantile(s.Times, share)
}

// MeasurePropagation deploys functions one at a time through random nodes. deadFraction of the nodes have failed
// without being detected.
func MeasurePropagation(conf Config, deadFraction float64, deploys int) (Propagation, error) {
	w, err := New(conf)
	if err != nil {
		return Propagation{}, err
	}
	for _, i := range w.rng.Perm(len(w.nodes))[:int(deadFraction*float64(len(w.nodes)))] {
		w.nodes[i].kill()
	}
	w.Run(10 * time.Second) // let nodes connect to their gossip partners and try some dead nodes
	var living []*Node
	for _, n := range w.nodes {
		if n.core != nil {
			living = append(living, n)
		}
	}
	var s Propagation
	var began time.Time
	var id perigee.Digest
	seen := map[*Node]bool{}
	w.onStored = func(n *Node) {
		if !seen[n] && n.core.Holds(id) {
			seen[n] = true
			s.Times = append(s.Times, w.now.Sub(began))
		}
	}
	for i := range deploys {
		n := living[w.rng.IntN(len(living))]
		records, err := n.deploy(fmt.Sprint("f", i))
		if err != nil {
			return s, err
		}
		clear(seen)
		began, id = w.now, record.ID(records[1])
		n.Submit(records, func(o gossip.Outcome) { err = o.Err })
		w.RunUntil(time.Minute, func() bool { return len(seen) == len(living) })
		if err != nil {
			return s, err
		}
		s.Missed += len(living) - len(seen)
	}
	slices.Sort(s.Times)
	s.EventTraceHash = w.Trace()
	return s, nil
}
