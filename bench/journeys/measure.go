//go:build linux

package main

import (
	"cmp"
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

// learningVisits precede the steady visits from each region, and follow the first visits to a new site.
const learningVisits = 4

// measurement holds the results of a scenario, which are valid once wait has succeeded.
type measurement struct {
	wait     func() error
	users    []userTimings    // in the order of the scenario's users
	replicas []perigee.NodeID // at the end, with the primary first
	crowd    crowd            // only for a busy site
}

// userTimings holds the visits from one region.
type userTimings struct {
	first     []timings // see scenario.firstVisits
	steady    timings
	roundTrip time.Duration // to Frankfurt
}

// timings has the milliseconds of each step of a visit.
type timings []float64

func (t timings) total() (sum float64) {
	for _, ms := range t {
		sum += ms
	}
	return sum
}

// newMeasurement returns a measurement whose first call of wait visits a world from all regions, and then closes it. Each
// visit waits for a turn.
func newMeasurement(ctx context.Context, w *world, o options, turns <-chan time.Time) *measurement {
	m := &measurement{users: make([]userTimings, len(w.users))}
	m.wait = sync.OnceValue(func() error {
		defer w.close()
		if w.busy {
			if err := w.impairLinks(o.tcp); err != nil {
				return err
			}
			var reading sync.WaitGroup
			defer reading.Wait()
			crowdCtx, stop := context.WithCancel(ctx)
			defer stop()
			reading.Go(func() { m.crowd.read(crowdCtx, w) })
		}

		users, usersCtx := errgroup.WithContext(ctx)
		for i, region := range w.users {
			users.Go(func() (err error) {
				// The regions begin in a fixed order, because the first visitor of a site waits longest.
				time.Sleep(time.Duration(i) * time.Second)
				m.users[i], err = measureUser(usersCtx, w, region, o, turns)
				return err
			})
		}
		if err := users.Wait(); err != nil {
			return err
		}
		r, err := w.replication(ctx, w.site.stateful[0])
		if r != nil {
			for _, replica := range r.Replicas {
				m.replicas = append(m.replicas, replica.Node)
			}
		}
		return err
	})
	return m
}

// measureUser returns the first visits from a region, and the median of each step of the steady visits. With several
// gateways, it averages their medians.
func measureUser(ctx context.Context, w *world, region perigee.Region, o options, turns <-chan time.Time) (u userTimings, err error) {
	u.roundTrip = w.lab.RTT(w.machines[region], w.nodeIn("fra").Node)
	gateways := []*cluster.Member{w.nearestGateway(region)}
	learning, measured := w.firstVisits+learningVisits, cmp.Or(o.visits, 5)
	if w.busy { // loss makes the steps vary
		measured = cmp.Or(o.visits, 15)
	}
	if w.anyGateway {
		gateways = w.cluster.Members()
		measured = cmp.Or(o.visits, 2) * len(gateways)
	}
	byGateway := make([][]timings, len(gateways))
	for i := range learning + measured {
		var pause time.Duration
		if i < w.firstVisits && (i == 0 || w.quiet) {
			pause = o.pause
		}
		for _, ready := range []<-chan time.Time{time.After(pause), turns} {
			select {
			case <-ready:
			case <-ctx.Done():
				return u, ctx.Err()
			}
		}
		g := i % len(gateways)
		times, err := visit(ctx, w.machines[region], gateways[g].Node, w.site.steps)
		switch {
		case err != nil:
			return u, err
		case i < w.firstVisits:
			u.first = append(u.first, times)
		case i >= learning:
			byGateway[g] = append(byGateway[g], times)
		}
	}
	u.steady = averageMedians(byGateway)
	if w.busy { // most steps lose no packet, so their medians would hide the loss
		u.steady = means(byGateway[0])
	}
	return u, nil
}

func means(visits []timings) timings {
	mean := make(timings, len(visits[0]))
	for _, v := range visits {
		for step, ms := range v {
			mean[step] += ms / float64(len(visits))
		}
	}
	return mean
}

func averageMedians(groups [][]timings) timings {
	average := make(timings, len(groups[0][0]))
	for _, visits := range groups {
		for step := range average {
			var times []float64
			for _, v := range visits {
				times = append(times, v[step])
			}
			average[step] += median(times) / float64(len(groups))
		}
	}
	return average
}

// median returns the mean of the two middle values if their number is even.
func median(times []float64) float64 {
	return (stats.NearestRank(times, 0.5) + stats.Median(times)) / 2
}
