package locality

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	// A window has at least this length and this many round trips, so a quiet object is judged over a longer time.
	windowLength = time.Minute
	windowTrips  = 5
	// maxRegions limits a window. An object with more is used from everywhere, and stays.
	maxRegions = 64
)

// traffic holds an object's latest windows.
type traffic struct {
	older, newer, open window
}

// window counts the round trips to and from an object for some time.
type window struct {
	start   time.Time
	regions []regionTrips
	counts
}

type regionTrips struct {
	region perigee.Region // "" for the primary's region, wherever that is
	trips  float64
}

// counts divides round trips by their cause.
type counts struct {
	incoming  float64 // calls and messages
	toData    float64 // the object's own calls to stores, hosts and functions
	toObjects float64
	waits     float64 // outputs that wait for a voter; these are not among the trips
}

func (c counts) trips() float64 { return c.incoming + c.toData + c.toObjects }

func (c counts) plus(d counts) counts {
	return counts{c.incoming + d.incoming, c.toData + d.toData, c.toObjects + d.toObjects, c.waits + d.waits}
}

func (w *window) add(region perigee.Region, c counts) {
	if w.start.IsZero() {
		w.start = time.Now()
	}
	w.counts = w.plus(c)
	w.addTrips(region, c.trips())
}

func (w *window) addTrips(region perigee.Region, trips float64) {
	if i := slices.IndexFunc(w.regions, func(r regionTrips) bool { return r.region == region }); i >= 0 {
		w.regions[i].trips += trips
	} else if len(w.regions) < maxRegions {
		w.regions = append(w.regions, regionTrips{region, trips})
	}
}

// advance closes the open window if it is complete.
func (t *traffic) advance(now time.Time) {
	if t.open.trips() >= windowTrips && now.Sub(t.open.start) >= windowLength {
		*t = traffic{older: t.newer, newer: t.open}
	}
}

// total returns the sum of the windows.
func (t *traffic) total() (sum window) {
	for _, w := range []*window{&t.older, &t.newer, &t.open} {
		if sum.start.IsZero() {
			sum.start = w.start
		}
		sum.counts = sum.plus(w.counts)
		for _, r := range w.regions {
			sum.addTrips(r.region, r.trips)
		}
	}
	return sum
}
