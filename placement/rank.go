package placement

import (
	"cmp"
	"math"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// rankedNode is a node that may serve the request, with its ranking inputs.
type rankedNode struct {
	peer      *perigee.Peer
	class     priorityClass
	usedSlots int // requests in flight on the node
	slots     int // concurrency limit; 0 if unknown
	score     Score
}

// Score is the expected latency of a request on a node, broken down by component. Queueing time counts twice, because
// requests from other entry nodes are not visible. In simulations with exponential service times, p99 latency relative
// to an oracle was 1.5 when it counted once and 1.2 when it counted twice. Peak-EWMA with two choices reached 2 to 3,
// and Prequal 1.0 to 1.6.
type Score struct {
	Way     time.Duration `json:"way"`     // measured or estimated round-trip time from the entry node; 0 if local
	Service time.Duration `json:"service"` // expected execution time on the node
	Wait    time.Duration `json:"wait"`    // queueing time until a slot is free
	Start   time.Duration `json:"start"`   // cold start time
	Target  time.Duration `json:"target"`  // network time from the node to the policy's near target, or to the route's data
	Penalty time.Duration `json:"penalty"` // lower bound on Total, caused by recent failures
	Total   time.Duration `json:"total"`   // max(Way + Service + 2 Wait + Start + Target, Penalty)
	Chance  float64       `json:"chance"`  // probability of being selected; 0 if not among the best
}

// Default estimates, used until there are measurements.
const (
	defaultServiceTime   = 10 * time.Millisecond
	defaultColdStartTime = 150 * time.Millisecond // time to load and compile the code, or to load it from the cache
	defaultDownloadTime  = 350 * time.Millisecond // additional time to download the bundle

	defaultContainerStartTime = 2 * time.Second
	defaultV8StartTime        = 250 * time.Millisecond
)

// queueTimeWeight scales the estimated queueing time. The estimate is too low, because other entry nodes also send
// requests and the median is below the mean. In simulation (internal/test/sim/routing), p99 latency relative to an
// oracle was 1.4 to 1.6 with weight 1, 1.2 with weights 2 and 3, and up to 1.5 with weight 4.
const queueTimeWeight = 2

// priorityClass is compared before the score; lower is better. From most to least significant, it encodes whether the
// node is blocked, whether it has the bundle, whether it is ejected or failing, the client's preference, the policy's
// prefer order, and whether it is being probed.
type priorityClass uint64

const (
	classNotProbed               priorityClass = 1
	classPerPreferListIndex      priorityClass = 1 << 1  // multiplied by the index in prefer
	classOutsideClientPreference priorityClass = 1 << 40 // outside the client's preferred location
	classFailing                 priorityClass = 1 << 41 // the function's requests fail there
	classEjected                 priorityClass = 1 << 42 // failed recently
	classNeedsDownload           priorityClass = 1 << 43 // must download the bundle, possibly from the failing node
	classBlocked                 priorityClass = 1 << 44 // cannot connect to a host that the request calls
)

// isSaturated reports whether a new request would have to queue. A node with an unknown slot count is assumed to have
// capacity.
func (o *rankedNode) isSaturated() bool { return o.slots > 0 && o.usedSlots >= o.slots }

// utilization returns the fraction of the node's slots that are in use.
func (o *rankedNode) utilization() float64 { return float64(o.usedSlots) / float64(max(1, o.slots)) }

// compareRank orders nodes best first, breaking ties by ID.
func compareRank(a, b *rankedNode) int {
	if a.class != b.class {
		return cmp.Compare(a.class, b.class)
	}
	if a.score.Total != b.score.Total {
		return cmp.Compare(a.score.Total, b.score.Total)
	}
	return strings.Compare(string(a.peer.ID), string(b.peer.ID))
}

// topRankedNodes keeps the best nodes in sorted order. It uses a fixed array so that it can live on the stack.
type topRankedNodes struct {
	items [MaxCandidates]rankedNode
	n     int // number of entries in use
	limit int // capacity, at most MaxCandidates
}

func (s *topRankedNodes) add(o *rankedNode) {
	if s.n == s.limit {
		if s.n == 0 || compareRank(o, &s.items[s.n-1]) >= 0 {
			return
		}
		s.n--
	}
	at := s.n
	for ; at > 0 && compareRank(o, &s.items[at-1]) < 0; at-- {
		s.items[at] = s.items[at-1]
	}
	s.items[at] = *o
	s.n++
}

func (s *topRankedNodes) sorted() []rankedNode { return s.items[:s.n] }

// latencyTolerance returns how much slower than the best node another may be and still be selected. Sharing load among
// nearly equal nodes keeps all entry nodes from picking the same one. A wider tolerance made every request slower.
func latencyTolerance(best time.Duration) time.Duration { return max(2*time.Millisecond, best/20) }

// pickWeighted randomly selects one of the best sorted options and moves it to the front. An option's probability falls
// by a factor of e for each 0.5 ms plus 2% of the best latency. If the entry node is best and has a free slot, it
// always wins, because forwarding would gain nothing.
func pickWeighted(options []rankedNode, entry perigee.NodeID, chance float64) {
	best := &options[0]
	if best.peer.ID == entry && !best.isSaturated() {
		best.score.Chance = 1
		return
	}
	least := best.score.Total
	tau := float64(500*time.Microsecond + least/50)
	n, sum := 0, 0.0
	for n < len(options) && options[n].class == best.class && options[n].score.Total <= least+latencyTolerance(least) {
		options[n].score.Chance = math.Exp(-float64(options[n].score.Total-least) / tau)
		sum += options[n].score.Chance
		n++
	}
	drawn, point := 0, chance*sum
	for i := range n {
		if point >= 0 {
			drawn = i
		}
		point -= options[i].score.Chance
		options[i].score.Chance /= sum
	}
	if drawn > 0 {
		o := options[drawn]
		copy(options[1:drawn+1], options[:drawn])
		options[0] = o
	}
}
