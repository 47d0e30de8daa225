//go:build linux

package main

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

func init() { register("alternating", simulateAlternatingTraffic) }

// simulateAlternatingTraffic counts the moves of a primary in an hour of traffic that changes between Frankfurt and
// Sydney every minute. It reports the worst case over the first primary and the phase of the traffic.
func simulateAlternatingTraffic(context.Context, string) error {
	nodes := []placement.PrimaryNode{{ID: "fra-1", Region: "fra"}, {ID: "ams-1", Region: "ams"}, {ID: "wdc-1", Region: "wdc"}, {ID: "sin-1", Region: "sin"}, {ID: "syd-1", Region: "syd"}}
	worst, trials := 0, 0
	for _, first := range nodes {
		for phase := time.Duration(0); phase < 2*time.Minute; phase += 17 * time.Second {
			worst, trials = max(worst, countMoves(nodes, first, phase)), trials+1
		}
	}
	printCount("paths_alternating_moves", worst, trials)
	return nil
}

func countMoves(nodes []placement.PrimaryNode, first placement.PrimaryNode, phase time.Duration) (moves int) {
	regions, began := perigee.BuiltinRegions(), time.Now()
	in := placement.PrimaryInput{Regions: regions, Traffic: &placement.StateTraffic{}, Current: first, Candidates: nodes}
	in.Layout = func(primary placement.PrimaryNode) placement.PrimaryLayout {
		from, _ := regions.Lookup(primary.Region) // the regions are built in
		nearest := time.Hour
		for _, n := range nodes {
			if to, _ := regions.Lookup(n.Region); n != primary {
				nearest = min(nearest, from.Point.EstimateRTT(to.Point))
			}
		}
		return placement.PrimaryLayout{ReadRTT: nearest, WriteRTT: nearest}
	}
	for elapsed := time.Duration(0); elapsed < time.Hour; elapsed += 200 * time.Millisecond {
		in.Now = began.Add(elapsed)
		in.Traffic.Add(in.Now, placement.StateOperation{
			Region: []perigee.Region{"fra", "syd"}[(elapsed+phase)/time.Minute%2],
			Trip:   true,
			Write:  true,
		})
		if elapsed%placement.StateTrafficSlot != 0 {
			continue
		}
		move, ok := placement.ChoosePrimary(in)
		for _, n := range nodes {
			if ok && n.ID == move.To { // the new primary starts without any knowledge of the traffic
				in.Current, in.Traffic, in.LastMove, in.Series = n, &placement.StateTraffic{}, in.Now, move.Series
				moves++
			}
		}
	}
	return moves
}
