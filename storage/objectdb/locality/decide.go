package locality

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

const (
	// A move must save this share of the waiting, and this much time for each round trip.
	minGainShare   = 0.1
	minGainPerTrip = 5 * time.Millisecond
	// The regions that gain must gain minGainToLoss times as much as the others lose. To move back, the ratio of their
	// traffic would have to change by the square of it. This does not apply to a move to the primary's region, or the first
	// caller of a shared object could leave it slower than it would be there.
	minGainToLoss = 2
	// minSignificance is the gain in standard deviations. It keeps a few random calls from moving an object.
	minSignificance = 3
	// primarySignificance replaces it for a move to the primary's region, where a mistake costs nothing new.
	primarySignificance = 1.5

	// A move must save as much waiting within repayTime as it causes: movePause, once more for each socket, plus the copy.
	repayTime = time.Hour
	movePause = time.Second
	copyRate  = 4 << 20 // bytes per second

	// After the second move of a series, an object rests for firstRest. Each further move doubles that, up to maxRest. An
	// object with sockets also rests after the first.
	firstRest = 10 * time.Minute
	maxRest   = 4 * time.Hour
)

// verdict is a site that is better for an object than its present one.
type verdict struct {
	site
	reason  string
	savings time.Duration // within repayTime
	returns bool          // the object is slower here than at the primary, so it need not rest
}

// judge returns a better site for an object with some traffic, or false.
func (l *layout) judge(t *traffic, now time.Time) (best verdict, ok bool) {
	if len(l.sites) == 0 || t.newer.trips() == 0 || t.open.trips() == 0 {
		return best, false
	}

	total := t.total()
	least := l.wait(l.here, &total)
	for _, s := range l.sites {
		if s.region == l.here.region || s.crowded || !l.improvesSteadily(s, t) {
			continue
		}
		if wait := l.wait(s, &total); wait < least && l.isSignificant(s, &total) {
			best.site, least, ok = s, wait, true
		}
	}

	// An object that its own calls slow down returns to the primary without the evidence of the older window.
	basis := &total
	nearPrimary := l.fastestFrom("")
	betterElsewhere := ok && best.region != nearPrimary.region
	if !betterElsewhere && l.isHeldBackByData(nearPrimary, &t.newer) && l.gain(nearPrimary, &t.open) > 0 {
		best.site, best.returns = nearPrimary, true
		basis, ok = &t.newer, true
	}

	if ok {
		best.reason = l.explain(best, basis)
		best.savings = time.Duration(min(l.gain(best.site, basis)/now.Sub(basis.start).Seconds(), 1000) * float64(repayTime))
	}
	return best, ok
}

// improvesSteadily reports whether a site is clearly better in both finished windows, and still better in the open one.
func (l *layout) improvesSteadily(s site, t *traffic) bool {
	return l.improves(s, &t.older) && l.improves(s, &t.newer) && l.gain(s, &t.open) > 0
}

// isHeldBackByData reports whether an object's own calls make it slower here than beside the primary. The margin is small,
// because improves has the hysteresis for the way out.
func (l *layout) isHeldBackByData(preferred site, w *window) bool {
	return preferred.region != l.here.region && w.toData >= minGainShare*w.trips() && l.gain(preferred, w) > time.Millisecond.Seconds()*w.trips()
}

// wait returns the seconds that a window's traffic waits for the network if the object is at a site.
func (l *layout) wait(s site, w *window) float64 {
	seconds := w.waits * s.commit.Seconds()
	for _, r := range w.regions {
		seconds += r.trips * l.rtt(r.region, s.region).Seconds()
	}
	return seconds
}

func (l *layout) gain(s site, w *window) float64 { return l.wait(l.here, w) - l.wait(s, w) }

// gainPerTrip returns the seconds that a move saves one round trip with a region, apart from the commit.
func (l *layout) gainPerTrip(s site, region perigee.Region) float64 {
	return (l.rtt(region, l.here.region) - l.rtt(region, s.region)).Seconds()
}

func (l *layout) improves(s site, w *window) bool {
	var loss float64
	for _, r := range w.regions {
		loss += max(0, -r.trips*l.gainPerTrip(s, r.region))
	}
	if s.region == l.primary {
		loss = 0
	}
	needed := max((minGainToLoss-1)*loss, minGainShare*l.wait(l.here, w), minGainPerTrip.Seconds()*w.trips())
	return len(w.regions) < maxRegions && l.gain(s, w) > needed
}

// isSignificant reports whether the gain is too large to be a chance imbalance between regions with equal traffic.
func (l *layout) isSignificant(s site, w *window) bool {
	commit := (l.here.commit - s.commit).Seconds() * w.waits / w.trips()
	var variance float64
	for _, r := range w.regions {
		gain := l.gainPerTrip(s, r.region) + commit
		variance += r.trips * gain * gain
	}
	if s.region == l.primary {
		return l.gain(s, w) >= primarySignificance*math.Sqrt(variance)
	}
	return l.gain(s, w) >= minSignificance*math.Sqrt(variance)
}

// isLocal reports whether all of a window's traffic stays in this node's region.
func (l *layout) isLocal(w *window) bool {
	return !slices.ContainsFunc(w.regions, func(r regionTrips) bool { return cmp.Or(r.region, l.primary) != l.here.region })
}

func (l *layout) explain(v verdict, w *window) string {
	busiest := slices.MaxFunc(w.regions, func(a, b regionTrips) int { return cmp.Compare(a.trips, b.trips) })
	cause := fmt.Sprintf("%.0f%% of its traffic is with %s", 100*busiest.trips/w.trips(), cmp.Or(busiest.region, l.primary))
	if v.returns {
		cause = "it calls stores or services near the primary"
	}
	millis := 1000 / cmp.Or(w.incoming, w.trips())
	return fmt.Sprintf("%s: about %.0f ms a call, instead of %.0f ms in %s", cause, millis*l.wait(v.site, w), millis*l.wait(l.here, w), l.here.region)
}

// permits reports whether a move is worth its cost now, and returns the move's number in its series.
func (v verdict) permits(o objectdb.Ownership, sockets int, now time.Time) (series int, ok bool) {
	var rest time.Duration
	if o.Series > 1 || (o.Series == 1 && sockets > 0) {
		rest = min(firstRest<<min(max(o.Series-2, 0), 8), maxRest)
	}
	since := now.Sub(time.UnixMilli(o.Time)).Abs() // a clock that was far ahead must not hold the object for good
	series = 1
	if since < 2*rest+3*firstRest {
		series = o.Series + 1
	}
	cost := time.Duration(1+sockets)*movePause + time.Duration(o.Size/copyRate)*time.Second
	return series, (v.returns || since >= rest) && v.savings >= cost
}

// anchorAt returns the node at a verdict's site for an object. One that returns for its data goes to the primary itself.
func (l *layout) anchorAt(v verdict, id objectdb.ID) perigee.NodeID {
	if primary := group.LatestPrimary(l.view, l.function).Node; v.returns && slices.Contains(v.anchors, primary) {
		return primary
	}
	return v.anchorFor(id)
}
