package transfer

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// This file schedules the download of a blob in slices from several nodes. It performs no I/O, starts no goroutines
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

const (
	initialRequestWindow    = 4 // initial number of concurrent requests per source
	maxRequestWindow        = 32
	growWindowBelowQueued   = 2 // a source's request window grows when fewer requests than this are queued at the source
	shrinkWindowAboveQueued = 4 // a source's request window shrinks when more requests than this are queued at the source

	hedgeDelay          = 150 * time.Millisecond // a request is hedged after twice the source's average latency plus this
	initialLatency      = 500 * time.Millisecond // latency estimate for a new source, in addition to two round trips
	busySourceBackoff   = 250 * time.Millisecond
	stallTimeout        = time.Second            // after this long without a slice, a node also fetches slices assigned to other nodes
	peerGracePeriod     = 100 * time.Millisecond // time that peers get to fetch their slices, plus a quarter of the time that this node's slices took
	maxRequestsPerSlice = 2                      // concurrent requests per slice
)

// Source is a node from which slices can be requested.
type Source struct {
	ID       perigee.NodeID
	Region   perigee.Region
	RTT      time.Duration // 0 = not known
	Complete bool          // the node has the whole blob; otherwise Announce reports its slices
}

// SliceRequest is a request for a slice.
type SliceRequest struct {
	From  perigee.NodeID
	Slice int
}

// Swarm is the state of one fetch. It is not safe for concurrent use.
type Swarm struct {
	self                perigee.NodeID
	region              perigee.Region
	slices              []sliceState
	missingSlices       int
	sources             map[perigee.NodeID]*sourceState
	startedAt           time.Time
	lastProgressAt      time.Time     // arrival time of the last slice, or startedAt before the first
	nodeShareProgress   shareProgress // this node's share of all slices
	regionShareProgress shareProgress // this node's share of the slices that its region must import
}

type sliceState struct {
	downloaded  bool
	sourceCount int // number of sources that have announced the slice
	requests    []pendingRequest
}

type pendingRequest struct {
	from   *sourceState
	sentAt time.Time
}

type sourceState struct {
	Source
	hasSlice      []bool
	inFlight      int
	requestWindow int
	minLatency    time.Duration // 0 until the first slice arrives
	avgLatency    time.Duration // moving average per slice
	pausedUntil   time.Time
}

// NewSwarm returns the scheduler for a node's download of a blob with count slices.
func NewSwarm(self perigee.NodeID, region perigee.Region, count int, now time.Time) *Swarm {
	return &Swarm{
		self:           self,
		region:         region,
		slices:         make([]sliceState, count),
		missingSlices:  count,
		sources:        map[perigee.NodeID]*sourceState{},
		startedAt:      now,
		lastProgressAt: now,
	}
}

// MissingSlices returns how many slices are missing.
func (s *Swarm) MissingSlices() int { return s.missingSlices }

// LastProgressAt returns the arrival time of the last slice, or the start time if none has arrived.
func (s *Swarm) LastProgressAt() time.Time { return s.lastProgressAt }

// Sources returns how many sources there are, and how many of them are complete.
func (s *Swarm) Sources() (all, complete int) {
	for _, src := range s.sources {
		if src.Complete {
			complete++
		}
	}
	return len(s.sources), complete
}

// MarkDownloaded marks slice i as available locally.
func (s *Swarm) MarkDownloaded(i int) {
	if !s.slices[i].downloaded {
		s.slices[i].downloaded = true
		s.missingSlices--
	}
}

// AddSource adds a source or updates an existing one. It reports whether the source is new.
func (s *Swarm) AddSource(src Source) bool {
	if old := s.sources[src.ID]; old != nil {
		old.Complete, old.RTT = old.Complete || src.Complete, src.RTT
		return false
	}
	s.sources[src.ID] = &sourceState{
		Source:        src,
		hasSlice:      make([]bool, len(s.slices)),
		requestWindow: initialRequestWindow,
	}
	return true
}

// Announce records that a source has slice i. It returns false if i is out of range or was already announced.
func (s *Swarm) Announce(id perigee.NodeID, i int) bool {
	src := s.sources[id]
	if src == nil {
		return true // the source was dropped
	}
	if i < 0 || i >= len(s.slices) || src.hasSlice[i] {
		return false
	}
	src.hasSlice[i] = true
	s.slices[i].sourceCount++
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
		if src.hasSlice[i] {
			s.slices[i].sourceCount--
		}
		s.slices[i].requests = slices.DeleteFunc(s.slices[i].requests, func(a pendingRequest) bool { return a.from == src })
	}
}

// MarkReceived records a verified slice and returns the other requests for it, which the caller can cancel.
func (s *Swarm) MarkReceived(a SliceRequest, now time.Time) (redundant []SliceRequest) {
	sl := &s.slices[a.Slice]
	for _, other := range sl.requests {
		other.from.inFlight--
		if other.from.ID == a.From {
			other.from.adjustWindow(now.Sub(other.sentAt))
		} else {
			redundant = append(redundant, SliceRequest{other.from.ID, a.Slice})
		}
	}
	sl.requests = nil
	s.lastProgressAt = now
	s.MarkDownloaded(a.Slice)
	return redundant
}

// adjustWindow updates a source's request window. It estimates the number of queued requests from the ratio of the
// minimum latency to the latest one.
func (src *sourceState) adjustWindow(took time.Duration) {
	took = max(took, time.Microsecond)
	if src.minLatency == 0 {
		src.minLatency, src.avgLatency = took, took
	}
	src.minLatency = min(src.minLatency, took)
	src.avgLatency += (took - src.avgLatency) / 4
	queued := float64(src.requestWindow) * (1 - float64(src.minLatency)/float64(took))
	switch {
	case queued < growWindowBelowQueued:
		src.requestWindow = min(src.requestWindow+1, maxRequestWindow)
	case queued > shrinkWindowAboveQueued:
		src.requestWindow = max(src.requestWindow-1, 2)
	}
}

// MarkBusy records that an overloaded source rejected a request. It pauses the source and reschedules the slice.
func (s *Swarm) MarkBusy(a SliceRequest, now time.Time) {
	sl := &s.slices[a.Slice]
	for _, other := range sl.requests {
		if other.from.ID == a.From {
			other.from.inFlight--
			other.from.requestWindow = max(other.from.requestWindow/2, 1)
			other.from.pausedUntil = now.Add(busySourceBackoff)
		}
	}
	sl.requests = slices.DeleteFunc(sl.requests, func(o pendingRequest) bool { return o.from.ID == a.From })
}

// Next returns the requests to send now. Call it after every event and periodically.
func (s *Swarm) Next(now time.Time) (asks []SliceRequest) {
	sh := s.assignSlices()
	s.nodeShareProgress.update(s, now, sh.assignedToNode)
	s.regionShareProgress.update(s, now, sh.importedToRegionByNode)

	stuck := now.Sub(s.lastProgressAt) > stallTimeout
	mayExceedShare := stuck || s.nodeShareProgress.peerGracePeriodExpired(s, now)
	mayImportAny := stuck || s.regionShareProgress.peerGracePeriodExpired(s, now)
	mayImport := func(i int) bool { return mayImportAny || sh.importedToRegionByNode(i) }
	mayRequest := func(src *sourceState, i int) bool {
		switch {
		case src.Region == s.region:
			return true
		case sh.regionHasBlob: // prefer the complete source in this region
			return stuck
		case src.Complete:
			return sh.assignedToNode(i) || (mayExceedShare && mayImport(i))
		}
		return mayImport(i)
	}

	for {
		src, i := s.pickSourceAndSlice(now, sh.firstSlice, mayRequest)
		if src == nil {
			return asks
		}
		src.inFlight++
		s.slices[i].requests = append(s.slices[i].requests, pendingRequest{src, now})
		asks = append(asks, SliceRequest{src.ID, i})
	}
}

// shareProgress tracks the download of one share of the slices.
type shareProgress struct{ completedAt time.Time } // when the share was completed; zero until then

func (d *shareProgress) update(s *Swarm, now time.Time, part func(int) bool) {
	for i := range s.slices {
		if d.completedAt.IsZero() && part(i) && !s.slices[i].downloaded {
			return
		}
	}
	if d.completedAt.IsZero() {
		d.completedAt = now
	}
}

// peerGracePeriodExpired reports whether this node has all slices of its share, and its peers have had enough time to
// fetch theirs.
func (d *shareProgress) peerGracePeriodExpired(s *Swarm, now time.Time) bool {
	return !d.completedAt.IsZero() && now.Sub(d.completedAt) > d.completedAt.Sub(s.startedAt)/4+peerGracePeriod
}

// sliceAssignment divides the slices among the downloading nodes, ordered by region and name.
type sliceAssignment struct {
	regionHasBlob          bool           // a node in this region has the whole blob
	firstSlice             int            // index of this node's first slice
	assignedToNode         func(int) bool // slices that this node fetches from complete sources
	importedToRegionByNode func(int) bool // slices that this node imports into its region
}

func (s *Swarm) assignSlices() (sh sliceAssignment) {
	all := []Source{{ID: s.self, Region: s.region}}
	for _, src := range s.sources {
		if !src.Complete {
			all = append(all, src.Source)
		}
		sh.regionHasBlob = sh.regionHasBlob || (src.Complete && src.Region == s.region)
	}
	slices.SortFunc(all, func(a, b Source) int { return cmp.Or(cmp.Compare(a.Region, b.Region), cmp.Compare(a.ID, b.ID)) })
	var near []perigee.NodeID
	for i, src := range all {
		if src.ID == s.self {
			sh.firstSlice = (i*len(s.slices) + len(all) - 1) / len(all) % max(1, len(s.slices))
		}
		if src.Region == s.region {
			near = append(near, src.ID)
		}
	}
	owner := func(i int) Source { return all[i*len(all)/len(s.slices)] }
	sh.assignedToNode = func(i int) bool { return owner(i).ID == s.self }
	sh.importedToRegionByNode = func(i int) bool {
		if o := owner(i); o.Region == s.region {
			return o.ID == s.self
		}
		return near[i%len(near)] == s.self
	}
	return sh
}

// pickSourceAndSlice picks the next source and slice, preferring the source expected to respond first.
func (s *Swarm) pickSourceAndSlice(now time.Time, start int, may func(*sourceState, int) bool) (*sourceState, int) {
	order := make([]*sourceState, 0, len(s.sources))
	for _, src := range s.sources {
		if src.inFlight < src.requestWindow && !now.Before(src.pausedUntil) {
			order = append(order, src)
		}
	}
	slices.SortFunc(order, func(a, b *sourceState) int {
		return cmp.Or(cmp.Compare(a.estimatedCompletionTime(), b.estimatedCompletionTime()), cmp.Compare(a.ID, b.ID))
	})

	// The first pass asks a complete source only for slices that no partial one has. The second takes any slice that has
	// not been requested, and the third repeats slow requests.
	for _, rule := range []func(src *sourceState, sl *sliceState) bool{
		func(src *sourceState, sl *sliceState) bool {
			return len(sl.requests) == 0 && (!src.Complete || sl.sourceCount == 0)
		},
		func(src *sourceState, sl *sliceState) bool { return len(sl.requests) == 0 },
		func(src *sourceState, sl *sliceState) bool { return s.shouldHedge(sl, src, now) },
	} {
		for _, src := range order {
			for k := range s.slices {
				i := (start + k) % len(s.slices)
				sl := &s.slices[i]
				useful := !sl.downloaded && (src.Complete || src.hasSlice[i])
				if useful && may(src, i) && rule(src, sl) {
					return src, i
				}
			}
		}
	}
	return nil, 0
}

// shouldHedge reports whether another source's request for the slice is overdue and may be hedged to src.
func (s *Swarm) shouldHedge(sl *sliceState, src *sourceState, now time.Time) bool {
	if len(sl.requests) == 0 || len(sl.requests) >= maxRequestsPerSlice {
		return false
	}
	a := sl.requests[0]
	return a.from != src && now.Sub(a.sentAt) > 2*a.from.expectedLatency()+hedgeDelay
}

// expectedLatency estimates the source's latency for one slice.
func (src *sourceState) expectedLatency() time.Duration {
	if src.avgLatency > 0 {
		return src.avgLatency
	}
	return 2*src.RTT + initialLatency
}

// estimatedCompletionTime estimates how long the source would take to answer one more request.
func (src *sourceState) estimatedCompletionTime() time.Duration {
	return src.RTT + src.expectedLatency()*time.Duration(src.inFlight+1)/time.Duration(src.requestWindow)
}
