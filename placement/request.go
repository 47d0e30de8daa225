package placement

import (
	"cmp"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// routeRequest is a request to be routed, together with the function's parsed placement policy. Route builds one per
// call, and Choices reuses one for many requests.
type routeRequest struct {
	*Demand
	view            *perigee.View
	rules           hardRules
	prefer          []perigee.Term
	entryRegion     perigee.Region // the entry node's region; empty if unknown
	steeredLocation perigee.Term   // the location that the client requested
	nearTarget      *nearTarget    // the near target; nil if there is none or its location is unknown

	avoided map[perigee.NodeID]string // see avoidedForRequest

	oneInstance  bool // see oneinstance.go
	rttEstimates rttEstimateCache
}

func newRouteRequest(d *Demand, v *perigee.View, buf []perigee.Term) routeRequest {
	p := d.Function.Policy()
	r := routeRequest{
		Demand:      d,
		view:        v,
		nearTarget:  currentNearTarget(d.Function, v),
		oneInstance: manifest.HasOneInstance(d.Function),
	}
	r.prefer, buf, _ = parseTerms(p.Prefer, buf)
	r.rules = compileHardRules(p, v.Desired.Regions, buf)
	if entry := v.Observed.Nodes[d.Entry]; entry != nil {
		r.entryRegion = entry.Region
	}
	caller := d.Caller
	if caller == "" {
		caller = r.entryRegion
	}
	r.rules.addCallerRules(caller)
	r.avoided = avoidedForRequest(Demand{
		Function: d.Function,
		Entry:    d.Entry,
		Caller:   caller,
		Steer:    d.Steer,
		Rollout:  d.Rollout,
		CallFree: d.CallFree,
	}, r.entryRegion, v)
	if d.Steer.Mode != SteerNone {
		r.steeredLocation = perigee.Term{Place: d.Steer.Place}
	}
	return r
}

// eligibility classifies a node for one request. Values from nodeDraining upwards mean that the node is allowed and
// reachable.
type eligibility uint8

const (
	nodeUnavailable    eligibility = iota // revoked, left or dead
	nodeExcludedByRule                    // a hard placement rule excludes the node
	nodeDraining
	nodeRefusedByCallee       // the hard rules of a called function keep the request away
	nodeAlreadyTried          // refused this request, or did not answer
	nodeOutsideForcedLocation // outside the location that the client forced
	nodeEligible
)

func (r *routeRequest) eligibilityOf(p *perigee.Peer) eligibility {
	switch {
	case r.view.Desired.Revoked[p.ID] || (p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect):
		return nodeUnavailable
	case !r.rules.isEmpty() && r.rules.excludingRule(p.NodeClaims) != notExcluded:
		return nodeExcludedByRule
	case cannotRun(r.functionOn(p), p):
		return nodeExcludedByRule
	case !p.Routable():
		return nodeDraining
	case r.avoided != nil && r.avoided[p.ID] != "":
		return nodeRefusedByCallee
	case r.Tried[p.ID]:
		return nodeAlreadyTried
	case r.Steer.Mode == SteerForce && !r.inSteeredLocation(p.NodeClaims):
		return nodeOutsideForcedLocation
	}
	return nodeEligible
}

// functionOn returns the version of the function that a node would run, or nil.
func (r *routeRequest) functionOn(p *perigee.Peer) *perigee.Function {
	return r.Rollout.On(r.Function, p)
}

// inSteeredLocation reports whether the node is in the location that the client requested.
func (r *routeRequest) inSteeredLocation(n perigee.NodeClaims) bool {
	return r.steeredLocation.Matches(n, r.rules.regions)
}

// isRetry reports whether the request was tried before.
func (r *routeRequest) isRetry() bool {
	for _, tried := range r.Tried {
		if tried {
			return true
		}
	}
	return false
}

// rttTo returns the measured round-trip time to a node, or an estimate if there is no measurement.
func (r *routeRequest) rttTo(p *perigee.Peer, f *Fact) time.Duration {
	switch {
	case p.ID == r.Entry:
		return 0
	case f.Measured:
		return f.RTT
	}
	return r.rttEstimates.rttTo(p.Region, r.entryRegion, r.rules.regions)
}

// candidateNode is a candidate node with the ranking inputs that are the same for every request.
type candidateNode struct {
	peer                      *perigee.Peer
	warmth                    perigee.Warmth
	containerStart            time.Duration // the expected start time of a container without a running instance, or 0
	preferListIndex           int           // index of the first matching prefer entry, or len(prefer) if none matches
	preferListLength          int           // preferListIndex of a node that matches no prefer entry, which is len(prefer)
	clientHasPreference       bool          // the client prefers a location
	inClientPreferredLocation bool          // the node is in the client's preferred location
	isEntryNode               bool
	estimatedRTT              time.Duration // estimated round-trip time from the entry node
	nearTargetRTT             time.Duration // round-trip time from the node to the near target
}

func (r *routeRequest) newCandidateNode(p *perigee.Peer, rev *perigee.Revision, warmth perigee.Warmth) candidateNode {
	var containerStart time.Duration
	switch {
	case !rev.Manifest.NeedsSandbox():
	case warmth == perigee.Warm:
		containerStart = time.Duration(p.Stopped[rev.ID]) * time.Millisecond
	case rev.Manifest.RunsOnV8():
		containerStart = defaultV8StartTime
	default:
		containerStart = defaultContainerStartTime
	}
	return candidateNode{
		peer:                      p,
		warmth:                    warmth,
		containerStart:            containerStart,
		preferListIndex:           preferListIndex(r.prefer, p.NodeClaims, r.rules.regions),
		preferListLength:          len(r.prefer),
		clientHasPreference:       r.Steer.Mode == SteerPrefer,
		inClientPreferredLocation: r.Steer.Mode == SteerPrefer && r.inSteeredLocation(p.NodeClaims),
		isEntryNode:               p.ID == r.Entry,
		estimatedRTT:              r.rttTo(p, &Fact{}),
		nearTargetRTT:             r.nearTarget.rttFrom(p),
	}
}

// computeScore fills o with the node's current score and priority class.
func (c *candidateNode) computeScore(f *Fact, now time.Time, o *rankedNode) {
	o.peer = c.peer

	// The load that the node has reported to this gateway takes precedence over the gossiped one while it is fresh.
	load := &c.peer.Load
	if (f.Load.Slots > 0 && now.Sub(f.LoadAt) <= LoadTTL) || load.Slots == 0 {
		load = &f.Load
	}
	o.usedSlots, o.slots = int(load.InFlight), int(load.Slots)
	if load == &f.Load {
		o.usedSlots += f.Unreported // requests sent to the node that its report does not include
	}
	o.usedSlots = max(o.usedSlots, f.InFlight)

	s := &o.score
	s.Service = cmp.Or(f.Duration, defaultServiceTime)
	if us := cmp.Or(f.Load.Service, load.Service); us > 0 {
		s.Service = time.Duration(us) * time.Microsecond
	}
	if o.isSaturated() { // the node's own median says how long a request occupies a slot, and is fresh while it is busy
		s.Wait = s.Service * time.Duration(o.usedSlots+1-o.slots) / time.Duration(o.slots)
	}
	s.Service = cmp.Or(f.Duration, s.Service) // the node's median was for the wait; the run itself takes the function's expected time

	s.Way = c.estimatedRTT
	if f.Measured && !c.isEntryNode {
		s.Way = f.RTT
	}
	s.Start = c.containerStart // even a warm replica may have stopped its container
	if c.warmth < perigee.Warm {
		s.Start = cmp.Or(f.Start, c.containerStart, defaultColdStartTime)
	}
	s.Target, s.Penalty = c.nearTargetRTT+f.Target, f.Penalty

	// The wait is weighted because other gateways send requests too. Recent failures set a lower bound.
	s.Total = max(s.Way+s.Service+queueTimeWeight*s.Wait+s.Start+s.Target, s.Penalty)

	// The class outranks the score, and lower is better. A node without a free slot loses the advantage of being
	// preferred or probed.
	tier := c.preferListLength
	if !o.isSaturated() {
		tier = c.preferListIndex
	}
	o.class = classPerPreferListIndex * priorityClass(tier)
	if c.clientHasPreference && (o.isSaturated() || !c.inClientPreferredLocation) {
		o.class |= classOutsideClientPreference
	}
	if c.warmth == perigee.Absent {
		o.class |= classNeedsDownload
		s.Start += defaultDownloadTime
		s.Total += defaultDownloadTime
	}
	if !f.Probe || o.isSaturated() {
		o.class |= classNotProbed
	}

	// Only a suspect or ejected node is probed. If it has no slot for the probe, it ranks as failing.
	if f.Failing || (f.Probe && o.isSaturated()) {
		o.class |= classFailing
	}
	if f.EjectedUntil.After(now) {
		o.class |= classEjected
	}
	if f.Blocked {
		o.class |= classBlocked
	}
}

// selectionReason explains why the first option was selected. The only argument is true if the hard rules allow no
// other node.
func (r *routeRequest) selectionReason(options []rankedNode, only bool) Reason {
	o := &options[0]
	switch {
	case r.Steer.Mode == SteerForce:
		return ReasonClientForces
	case r.oneInstance:
		return ReasonOneInstance
	case only:
		return ReasonOnlyAllowed
	case o.class&classEjected != 0:
		return ReasonLastResort
	case passesOver(options, classBlocked):
		return ReasonHealthier
	case o.class&classNeedsDownload != 0:
		return ReasonColdFetch
	case passesOver(options, classFailing):
		return ReasonHealthier
	case r.Steer.Mode == SteerPrefer && o.class&classOutsideClientPreference == 0:
		return ReasonClientPrefers
	case preferListIndex(r.prefer, o.peer.NodeClaims, r.rules.regions) < len(r.prefer) && !o.isSaturated():
		return ReasonPreferred
	}

	others := options[1:]
	if o.score.Start > 0 {
		for i := range others {
			if n := &others[i]; n.class == o.class && n.score.Start == 0 {
				return ReasonColdSooner
			}
		}
		return ReasonColdNearest
	}
	if o.peer.ID == r.Entry {
		return ReasonLocalWarm
	}

	// If a nearer warm node of the same class lost, name the reason.
	for i := range others {
		n := &others[i]
		if n.class != o.class || n.score.Start > 0 || n.score.Way >= o.score.Way {
			continue
		}

		// The nearer node is farther from the target. Without a configured target, that is the data that the route was seen to
		// use.
		if n.score.Target > o.score.Target && r.nearTarget == nil {
			return ReasonNearData
		}
		if n.score.Target > o.score.Target {
			return ReasonThrough // the way through this node to the near target is the shortest
		}
		if n.utilization() > o.utilization() || n.score.Wait+n.score.Service > o.score.Wait+o.score.Service {
			return ReasonLessLoaded
		}
	}
	return ReasonNearestWarm
}

// passesOver reports whether another option would come first without a fault, which is classFailing or classBlocked.
func passesOver(options []rankedNode, fault priorityClass) bool {
	best := &options[0]
	if best.class&fault != 0 {
		return false
	}
	for i := range options[1:] {
		if options[1+i].class&fault != 0 {
			o := options[1+i]
			o.class &^= fault | classFailing | classEjected
			if compareRank(&o, best) < 0 {
				return true
			}
		}
	}
	return false
}
