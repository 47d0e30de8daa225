// Package swarm schedules the download of a blob in slices from several nodes. It performs no I/O, starts no goroutines
// and takes the current time as an argument.
//
// Nodes that download the same blob concurrently exchange slices. Each node fetches its own share from a complete
// source and gets the other shares from its peers, so complete sources upload little more than one copy and all links
// are used. Nodes in one region also divide the cross-region transfers, so only one copy enters the region. Shares are
// advisory: each node computes them from its own view and ignores them when its peers are slow. A source's request
// window grows until its responses start to queue. Late requests are hedged to a second source.
//
// No tracker is needed, because the placement plan lists the replicas. BitTorrent or IPFS would add a second identity
// system and transport.
//
// Scheduling affects only speed. The receiver verifies every slice, so sources need not be trusted. The caller should
// Drop a source that sends invalid data.
package swarm

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	firstWindow = 4 // initial number of concurrent requests per source
	maxWindow   = 32
	fewQueued   = 2 // the window grows when fewer requests are queued at the source
	manyQueued  = 4 // the window shrinks when more are queued

	hedgeAfter     = 150 * time.Millisecond // a request is hedged after twice the source's average latency plus this
	initialLatency = 500 * time.Millisecond // latency estimate for a new source, in addition to two round trips
	busyPause      = 250 * time.Millisecond
	stallTimeout   = time.Second            // shares are ignored after this long without a slice
	grace          = 100 * time.Millisecond // time peers get to finish, plus a quarter of the time our share took
	maxPerSlice    = 2                      // concurrent requests per slice
)

// Source is a node from which slices can be requested.
type Source struct {
	ID       perigee.NodeID
	Region   perigee.Region
	RTT      time.Duration // 0 = not known
	Complete bool          // the node has the whole blob; otherwise Announce reports its slices
}

// Ask is a request for a slice.
type Ask struct {
	From  perigee.NodeID
	Slice int
}

// Swarm is the state of one fetch. It is not safe for concurrent use.
type Swarm struct {
	self     perigee.NodeID
	region   perigee.Region
	slices   []slice
	left     int
	sources  map[perigee.NodeID]*source
	began    time.Time
	progress time.Time     // arrival time of the last slice; initially began
	own      shareProgress // this node's share of all slices
	ours     shareProgress // this node's share of the slices that its region must import
}

type slice struct {
	here  bool
	known int // number of sources that have announced the slice
	asked []asked
}

type asked struct {
	from *source
	at   time.Time
}

type source struct {
	Source
	has        []bool
	inFlight   int
	window     int
	minLatency time.Duration // 0 until the first slice arrives
	avgLatency time.Duration // moving average per slice
	paused     time.Time
}

// New returns the scheduler for a node's download of a blob with count slices.
func New(self perigee.NodeID, region perigee.Region, count int, now time.Time) *Swarm {
	return &Swarm{
		self: self, region: region, slices: make([]slice, count), left: count,
		sources: map[perigee.NodeID]*source{}, began: now, progress: now,
	}
}

// Left returns how many slices are missing.
func (s *Swarm) Left() int { return s.left }

// Progress returns the arrival time of the last slice, or the start time if none has arrived.
func (s *Swarm) Progress() time.Time { return s.progress }

// Sources returns how many sources there are, and how many of them are complete.
func (s *Swarm) Sources() (all, complete int) {
	for _, src := range s.sources {
		if src.Complete {
			complete++
		}
	}
	return len(s.sources), complete
}

// Here marks slice i as available locally.
func (s *Swarm) Here(i int) {
	if !s.slices[i].here {
		s.slices[i].here = true
		s.left--
	}
}

// Join adds a source or updates an existing one. It reports whether the source is new.
func (s *Swarm) Join(src Source) bool {
	if old := s.sources[src.ID]; old != nil {
		old.Complete, old.RTT = old.Complete || src.Complete, src.RTT
		return false
	}
	s.sources[src.ID] = &source{Source: src, has: make([]bool, len(s.slices)), window: firstWindow}
	return true
}

// Announce records that a source has slice i. It returns false if i is out of range or was already announced.
func (s *Swarm) Announce(id perigee.NodeID, i int) bool {
	src := s.sources[id]
	if src == nil {
		return true // the source was dropped
	}
	if i < 0 || i >= len(s.slices) || src.has[i] {
		return false
	}
	src.has[i] = true
	s.slices[i].known++
	return true
}

// Drop removes a source. Its outstanding requests are rescheduled to other sources.
func (s *Swarm) Drop(id perigee.NodeID) {
	src := s.sources[id]
	if src == nil {
		return
	}
	delete(s.sources, id)
	for i := range s.slices {
		if src.has[i] {
			s.slices[i].known--
		}
		s.slices[i].asked = slices.DeleteFunc(s.slices[i].asked, func(a asked) bool { return a.from == src })
	}
}

// Arrived records a verified slice and returns the other requests for it, which the caller can cancel.
func (s *Swarm) Arrived(a Ask, now time.Time) (redundant []Ask) {
	sl := &s.slices[a.Slice]
	for _, other := range sl.asked {
		other.from.inFlight--
		if other.from.ID == a.From {
			other.from.adjustWindow(now.Sub(other.at))
		} else {
			redundant = append(redundant, Ask{other.from.ID, a.Slice})
		}
	}
	sl.asked = nil
	s.progress = now
	s.Here(a.Slice)
	return redundant
}

// adjustWindow updates a source's request window. It estimates the number of queued requests from the ratio of the
// minimum latency to the latest one.
func (src *source) adjustWindow(took time.Duration) {
	took = max(took, time.Microsecond)
	if src.minLatency == 0 {
		src.minLatency, src.avgLatency = took, took
	}
	src.minLatency = min(src.minLatency, took)
	src.avgLatency += (took - src.avgLatency) / 4
	queued := float64(src.window) * (1 - float64(src.minLatency)/float64(took))
	switch {
	case queued < fewQueued:
		src.window = min(src.window+1, maxWindow)
	case queued > manyQueued:
		src.window = max(src.window-1, 2)
	}
}

// Busy records that an overloaded source rejected a request. It pauses the source and reschedules the slice.
func (s *Swarm) Busy(a Ask, now time.Time) {
	sl := &s.slices[a.Slice]
	for _, other := range sl.asked {
		if other.from.ID == a.From {
			other.from.inFlight--
			other.from.window = max(other.from.window/2, 1)
			other.from.paused = now.Add(busyPause)
		}
	}
	sl.asked = slices.DeleteFunc(sl.asked, func(o asked) bool { return o.from.ID == a.From })
}

// Next returns the requests to send now. Call it after every event and periodically.
func (s *Swarm) Next(now time.Time) (asks []Ask) {
	sh := s.shares()
	s.own.update(s, now, sh.own)
	s.ours.update(s, now, sh.ours)
	stuck := now.Sub(s.progress) > stallTimeout
	own, ours := stuck || s.own.graceExpired(s, now), stuck || s.ours.graceExpired(s, now)
	may := func(src *source, i int) bool {
		switch {
		case src.Region == s.region:
			return true
		case sh.whole: // prefer the complete source in this region
			return stuck
		case src.Complete:
			return sh.own(i) || own && (ours || sh.ours(i))
		}
		return ours || sh.ours(i)
	}
	for {
		src, i := s.best(now, sh.start, may)
		if src == nil {
			return asks
		}
		src.inFlight++
		s.slices[i].asked = append(s.slices[i].asked, asked{src, now})
		asks = append(asks, Ask{src.ID, i})
	}
}

// shareProgress tracks the download of one share of the slices.
type shareProgress struct{ done time.Time } // when the share was completed; zero until then

func (d *shareProgress) update(s *Swarm, now time.Time, part func(int) bool) {
	for i := range s.slices {
		if d.done.IsZero() && part(i) && !s.slices[i].here {
			return
		}
	}
	if d.done.IsZero() {
		d.done = now
	}
}

// graceExpired reports whether this share is complete and the peers have had enough time to complete theirs.
func (d *shareProgress) graceExpired(s *Swarm, now time.Time) bool {
	return !d.done.IsZero() && now.Sub(d.done) > d.done.Sub(s.began)/4+grace
}

// shares divides the slices among the downloading nodes, ordered by region and name.
type shares struct {
	whole bool           // a node in this region has the whole blob
	start int            // index of this node's first slice
	own   func(int) bool // slices that this node fetches from complete sources
	ours  func(int) bool // slices that this node imports into its region
}

func (s *Swarm) shares() (sh shares) {
	all := []Source{{ID: s.self, Region: s.region}}
	for _, src := range s.sources {
		if !src.Complete {
			all = append(all, src.Source)
		}
		sh.whole = sh.whole || src.Complete && src.Region == s.region
	}
	slices.SortFunc(all, func(a, b Source) int { return cmp.Or(cmp.Compare(a.Region, b.Region), cmp.Compare(a.ID, b.ID)) })
	var near []perigee.NodeID
	for i, src := range all {
		if src.ID == s.self {
			sh.start = (i*len(s.slices) + len(all) - 1) / len(all) % max(1, len(s.slices))
		}
		if src.Region == s.region {
			near = append(near, src.ID)
		}
	}
	owner := func(i int) Source { return all[i*len(all)/len(s.slices)] }
	sh.own = func(i int) bool { return owner(i).ID == s.self }
	sh.ours = func(i int) bool {
		if o := owner(i); o.Region == s.region {
			return o.ID == s.self
		}
		return near[i%len(near)] == s.self
	}
	return sh
}

// best picks the next source and slice, preferring the source expected to respond first.
func (s *Swarm) best(now time.Time, start int, may func(*source, int) bool) (*source, int) {
	order := make([]*source, 0, len(s.sources))
	for _, src := range s.sources {
		if src.inFlight < src.window && !now.Before(src.paused) {
			order = append(order, src)
		}
	}
	slices.SortFunc(order, func(a, b *source) int {
		return cmp.Or(cmp.Compare(a.cost(), b.cost()), cmp.Compare(a.ID, b.ID))
	})
	for _, rule := range []func(src *source, sl *slice) bool{
		func(src *source, sl *slice) bool { return len(sl.asked) == 0 && (!src.Complete || sl.known == 0) },
		func(src *source, sl *slice) bool { return len(sl.asked) == 0 },
		func(src *source, sl *slice) bool { return s.late(sl, src, now) },
	} {
		for _, src := range order {
			for k := range s.slices {
				i := (start + k) % len(s.slices)
				sl := &s.slices[i]
				if !sl.here && (src.Complete || src.has[i]) && may(src, i) && rule(src, sl) {
					return src, i
				}
			}
		}
	}
	return nil, 0
}

// late reports whether another source's request for the slice is overdue and may be hedged to src.
func (s *Swarm) late(sl *slice, src *source, now time.Time) bool {
	if len(sl.asked) == 0 || len(sl.asked) >= maxPerSlice {
		return false
	}
	a := sl.asked[0]
	return a.from != src && now.Sub(a.at) > 2*a.from.expected()+hedgeAfter
}

// expected estimates the source's latency for one slice.
func (src *source) expected() time.Duration {
	if src.avgLatency > 0 {
		return src.avgLatency
	}
	return 2*src.RTT + initialLatency
}

// cost is how long one more request would take.
func (src *source) cost() time.Duration {
	return src.RTT + src.expected()*time.Duration(src.inFlight+1)/time.Duration(src.window)
}
