package placement

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	// StateTrafficSlot is the resolution of a StateTraffic. ChoosePrimary has nothing new to say more often.
	StateTrafficSlot = 10 * time.Second

	// A window has at least this length and this many trips, so sparse traffic is judged over a longer time.
	stateWindowLength = 2 * time.Minute
	stateWindowTrips  = 8
	// The traffic of both windows must have lasted minStateTrafficSpan, and must not have paused for maxStateTrafficPause.
	minStateTrafficSpan  = 3 * time.Minute
	maxStateTrafficPause = time.Minute

	maxStateSlots      = 128
	maxStateRegions    = 64 // per slot
	maxStateTrafficAge = 6 * time.Hour
)

// StateCaller says from where a request's operations travel to the primary.
type StateCaller struct {
	Region perigee.Region // "" for a trigger, which starts on the primary wherever that is
	// EachOperation is set if the function stays in Region. Otherwise it can run beside the primary, and the whole request
	// makes the trip once.
	EachOperation bool
}

// StateCallerOf locates a request that arrived at a gateway in entry, and whose function runs in another or the same region.
//
// By default, the function follows the primary. The place where it runs would then only confirm the primary's own place,
// so the gateway counts. A function that its policy holds elsewhere needs the state there. So does a route that other data
// holds elsewhere; see Profile.Anchors.
func StateCallerOf(p *perigee.Policy, entry, runsIn perigee.Region, isTrigger bool) StateCaller {
	switch {
	case isTrigger:
		return StateCaller{}
	case len(p.Prefer) > 0 || (p.Near != "" && p.Near != perigee.NearClient):
		return StateCaller{Region: runsIn, EachOperation: true}
	}
	return StateCaller{Region: entry, EachOperation: p.Near == perigee.NearClient}
}

// StateOperation is an operation that a primary has served.
type StateOperation struct {
	Region perigee.Region // see StateCaller
	Trip   bool           // it costs a round trip between Region and the primary
	Write  bool
	// Proved marks a read that waits for no replica wherever the primary is, thanks to a lease or an earlier operation.
	Proved bool
	// MayVote marks a read that waits for no replica if Region has a voter besides the primary.
	MayVote bool
	// MayLease marks a read that waits for no replica if Region has the primary or another voter.
	MayLease bool
}

// StateTraffic counts the recent operations of one primary in bounded memory. The zero value is empty.
type StateTraffic struct {
	slots []stateSlot // oldest first; only those with traffic
}

type stateSlot struct {
	start time.Time
	loads stateWindow
}

// stateWindow is the traffic of some time, by region.
type stateWindow map[perigee.Region]stateLoad

// stateLoad counts round trips to the primary, and the operations that wait for a replica.
type stateLoad struct{ trips, reads, readsUnlessVoter, readsUnlessMember, writes float64 }

func (l stateLoad) plus(other stateLoad) stateLoad {
	return stateLoad{
		trips:             l.trips + other.trips,
		reads:             l.reads + other.reads,
		readsUnlessVoter:  l.readsUnlessVoter + other.readsUnlessVoter,
		readsUnlessMember: l.readsUnlessMember + other.readsUnlessMember,
		writes:            l.writes + other.writes,
	}
}

// Add counts an operation.
func (t *StateTraffic) Add(now time.Time, op StateOperation) {
	var load stateLoad
	if op.Trip && op.Region != "" {
		load.trips = 1
	}
	switch {
	case op.Write:
		load.writes = 1
	case op.Proved:
	case op.MayLease:
		load.readsUnlessMember = 1
	case op.MayVote:
		load.readsUnlessVoter = 1
	default:
		load.reads = 1
	}
	t.add(now, op.Region, load)
}

// AddTrips counts round trips to code that runs at the primary. waits is how many of its answers and messages also wait
// for a replica.
func (t *StateTraffic) AddTrips(now time.Time, from perigee.Region, trips, waits float64) {
	t.add(now, from, stateLoad{trips: trips, writes: waits})
}

func (t *StateTraffic) add(now time.Time, region perigee.Region, more stateLoad) {
	if n := len(t.slots); n == 0 {
		t.slots = []stateSlot{{now, stateWindow{}}}
	} else if last := t.slots[n-1].start; now.Sub(last) >= StateTrafficSlot {
		t.slots = append(slices.Delete(t.slots, 0, max(0, n+1-maxStateSlots)), stateSlot{last.Add(now.Sub(last).Truncate(StateTrafficSlot)), stateWindow{}})
	}
	loads := t.slots[len(t.slots)-1].loads
	if load, known := loads[region]; known || len(loads) < maxStateRegions {
		loads[region] = load.plus(more)
	}
}

// Clone returns a copy that later calls of Add do not change.
func (t *StateTraffic) Clone() *StateTraffic {
	c := &StateTraffic{slices.Clone(t.slots)}
	if n := len(c.slots); n > 0 { // Add changes only the last slot
		c.slots[n-1].loads = c.slots[n-1].loads.plus(nil)
	}
	return c
}

// IsRecent reports whether there is traffic that could move a primary now.
func (t *StateTraffic) IsRecent(now time.Time) bool {
	return len(t.slots) > 0 && now.Sub(t.slots[len(t.slots)-1].start) <= maxStateTrafficPause
}

// IsObsolete reports whether all of the traffic is too old to matter.
func (t *StateTraffic) IsObsolete(now time.Time) bool {
	return len(t.slots) == 0 || now.Sub(t.slots[len(t.slots)-1].start) > maxStateTrafficAge
}

// windows returns the two latest windows and their total length, which is 0 if there is too little traffic to judge.
func (t *StateTraffic) windows(now time.Time) (older, newer stateWindow, span time.Duration) {
	slots := t.slots
	if n := len(slots); n > 0 && now.Sub(slots[n-1].start) < StateTrafficSlot {
		slots = slots[:n-1] // it is incomplete
	}
	if len(slots) == 0 || now.Sub(slots[len(slots)-1].start) > maxStateTrafficPause {
		return nil, nil, 0
	}
	end := slots[len(slots)-1].start.Add(StateTrafficSlot)
	first, boundary := end, end
	take := func() stateWindow {
		w, from := stateWindow{}, boundary.Add(-stateWindowLength)
		for boundary = from; len(slots) > 0; slots = slots[:len(slots)-1] {
			s := slots[len(slots)-1]
			if s.start.Before(from) {
				if w.trips() >= stateWindowTrips || now.Sub(s.start) > maxStateTrafficAge {
					break
				}
				boundary = s.start
			}
			w, first = w.plus(s.loads), s.start
		}
		return w
	}
	newer = take()
	older = take()
	if span = end.Sub(first); span < minStateTrafficSpan || min(older.trips(), newer.trips()) < stateWindowTrips {
		return nil, nil, 0
	}
	return older, newer, span
}

func (w stateWindow) plus(other stateWindow) stateWindow {
	sum := stateWindow{}
	for _, part := range []stateWindow{w, other} {
		for region, load := range part {
			sum[region] = sum[region].plus(load)
		}
	}
	return sum
}

func (w stateWindow) trips() (n float64) {
	for _, load := range w {
		n += load.trips
	}
	return n
}
