//go:build linux

package life

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// An event is something that happens to a cluster. When do returns, any fault has ended.
type event struct {
	name     string
	do       func(*run)
	minNodes int        // a smaller cluster grows first
	disrupts bool       // requests may fail
	recovery comparison // nil if the latency may change for good
}

var (
	grow = event{name: "grow", do: (*run).grow}
	// Every seed ends with these, so that there are cells to retire.
	moveRooms    = event{name: "move-rooms", do: (*run).moveRooms, minNodes: 3}
	retireCells  = event{name: "retire-cells", do: (*run).retireCells}
	restoreCells = event{name: "restore-cells", do: (*run).restoreCells, disrupts: true}

	events = []event{
		grow,
		moveRooms,
		{name: "remove", do: (*run).removeOne, minNodes: 2},
		{name: "shrink", do: (*run).shrink, minNodes: 2},
		{name: "reboot", do: (*run).reboot, minNodes: 2, recovery: inEachRegion},
		{name: "upgrade", do: (*run).upgrade, recovery: inEachRegion},
		{name: "deploy", do: (*run).deploy},
		{name: "rollback", do: (*run).rollBack},
		{name: "split", do: (*run).split},
		{name: "secret", do: (*run).changeSecret},
		{name: "preview", do: (*run).preview},
		{name: "pin", do: func(r *run) { r.restrict("--pin") }, minNodes: 2},
		{name: "residency", do: func(r *run) { r.restrict("--residency") }, minNodes: 2},
		{name: "buggy-route", do: (*run).callBuggyRoute, minNodes: 3},

		{name: "short-outage", do: (*run).cutLinksBriefly, minNodes: 3, disrupts: true, recovery: inEachRegion},
		{name: "short-pause", do: (*run).pauseBriefly, minNodes: 3, disrupts: true, recovery: inEachRegion},
		{name: "reboot-all", do: (*run).rebootAll, disrupts: true, recovery: inEachRegion},
		{name: "power-cut", do: (*run).cutPower, disrupts: true, recovery: inEachRegion},
		{name: "new-address", do: (*run).changeAddress, disrupts: true, recovery: inEachRegion},
		{name: "full-disk", do: (*run).fillDisk, disrupts: true, recovery: inEachRegion},
		{name: "packet-loss", do: (*run).losePackets, minNodes: 2, disrupts: true, recovery: inEachRegion},
		{name: "isolate", do: (*run).isolate, minNodes: 2, disrupts: true, recovery: inEachRegion},
		{name: "wrong-clock", do: (*run).offsetClock, minNodes: 3, disrupts: true, recovery: inEachRegion},
		{name: "lose-node", do: (*run).loseNode, minNodes: 2, disrupts: true, recovery: overAllRegions},
		{name: "lose-majority", do: (*run).loseMajority, minNodes: 3, disrupts: true, recovery: overAllRegions},
		{name: "lose-region", do: (*run).loseRegion, minNodes: maxNodes, disrupts: true, recovery: overAllRegions},
		{name: "restore", do: (*run).restoreFunction, disrupts: true, recovery: overAllRegions},
		{name: "restore-cluster", do: (*run).restoreCluster, disrupts: true, recovery: overAllRegions},
	}
)

// chooseEvents returns the named events, or those of the seed if names is empty.
func chooseEvents(seed uint64, names string) (chosen []event, err error) {
	if names == "" {
		for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(len(events))[:eventsPerSeed] {
			chosen = append(chosen, events[i])
		}
		return append(chosen, moveRooms, retireCells, restoreCells), nil
	}
	byName := map[string]event{retireCells.name: retireCells, restoreCells.name: restoreCells}
	for _, e := range events {
		byName[e.name] = e
	}
	for name := range strings.SplitSeq(names, ",") {
		e, ok := byName[name]
		if !ok {
			return nil, fmt.Errorf("unknown event %q: choose from %v", name, slices.Sorted(maps.Keys(byName)))
		}
		chosen = append(chosen, e)
	}
	return chosen, nil
}

// victim returns the primary in at least half of all cases, and always in the short sequence.
func (r *run) victim() *machine {
	other := r.anyOf(r.fleet.members())
	if r.rng.IntN(2) == 0 || testing.Short() {
		return r.primary()
	}
	return other
}

func (r *run) primary() (primary *machine) {
	r.await("a primary", func() error {
		id := r.state().Primaries[club].Node
		for _, m := range r.fleet.members() {
			if m.ID == id {
				primary = m
			}
		}
		return errorIf(primary == nil, "%q is not a member", id)
	})
	return primary
}

func (r *run) anyOf(machines []*machine) *machine { return machines[r.rng.IntN(len(machines))] }
