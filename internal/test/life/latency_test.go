//go:build linux

package life

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	recoveryTarget = 3 * time.Minute
	latencyFactor  = 1.2
	latencyNoise   = 20 * time.Millisecond // for a whole visit; it matters only beside a single node
	latencySamples = 3
)

// latencies has the duration of a visit from each region, which is the sum of the medians of all actions.
type latencies map[perigee.Region]time.Duration

// recentLatencies uses the last responses to each action. It fails unless there are enough, and all are successes.
func recentLatencies(requests []request, samples int) (latencies, error) {
	visits := latencies{}
	for _, region := range userRegions {
		for _, a := range filter(actions, func(a action) bool { return a.isUsedIn(region) }) {
			var times []time.Duration
			for _, q := range slices.Backward(requests) {
				if q.region != region || q.action.name != a.name || q.pending() || errors.Is(q.err, errReconnect) || len(times) == samples {
					continue
				}
				if q.err != nil {
					return nil, errors.New(q.String())
				}
				times = append(times, q.ended.Sub(q.began))
			}
			if len(times) < samples {
				return nil, fmt.Errorf("too few responses to %s from %s", a.name, region)
			}
			visits[region] += stats.Median(times).Round(time.Millisecond)
		}
		visits[region] -= paymentTime
	}
	return visits, nil
}

// A comparison reports whether the latency has recovered.
type comparison func(before, after latencies) bool

func inEachRegion(before, after latencies) bool {
	return !slices.ContainsFunc(userRegions, func(region perigee.Region) bool { return !isNear(before[region], after[region]) })
}

// overAllRegions applies after machines were replaced, when another region may be as good a place for the data.
func overAllRegions(before, after latencies) bool {
	var old, now time.Duration
	for _, region := range userRegions {
		old, now = old+before[region], now+after[region]
	}
	return isNear(old, now)
}

func isNear(before, after time.Duration) bool {
	return after <= max(time.Duration(latencyFactor*float64(before)), before+latencyNoise)
}

// checkRecovery is called when a fault has ended. Its result includes the 16 seconds in which it collects samples.
func (r *run) checkRecovery(before latencies, recovered comparison) {
	ended := time.Now()
	var after latencies
	err := r.retry(recoveryTarget, func() (err error) {
		after, err = recentLatencies(r.journal.since(ended), latencySamples)
		return cmp.Or(err, errorIf(!recovered(before, after), "visits are still slow"))
	})
	took := time.Since(ended).Round(time.Second)
	r.logf("a visit took %v, and %v later takes %v with %s", before, took, after, r.layout())
	r.results.keepMax("recovery_max_s", took.Seconds())
	r.checkOnce("slow_recoveries", cmp.Or(err, errorIf(took > recoveryTarget, "the recovery took %v", took)))
}
