package placement

import (
	"cmp"
	"time"

	"github.com/perigee-edge/perigee"
)

// request is a Demand with its parsed policy. It serves one call of Route, or all calls of one Choices.
type request struct {
	*Demand
	view   *perigee.View
	rules  rules
	prefer []perigee.Term
	origin perigee.Region // the entry node's region; empty if unknown
	place  perigee.Term   // the location that the client requested
	target *nearTarget    // the near target; nil if there is none or its location is unknown

	estimates estimates
}

func newRequest(d *Demand, v *perigee.View, buf []perigee.Term) request {
	p := d.Function.Policy()
	r := request{Demand: d, view: v, target: currentTarget(d.Function, v)}
	r.prefer, buf, _ = parseTerms(p.Prefer, buf)
	r.rules = compile(p, v.Desired.Regions, buf)
	if entry := v.Observed.Nodes[d.Entry]; entry != nil {
		r.origin = entry.Region
	}
	caller := d.Caller
	if caller == "" {
		caller = r.origin
	}
	r.rules.addCallerRules(caller)
	if d.Steer.Mode != SteerNone {
		r.place = perigee.Term{Place: d.Steer.Place}
	}
	return r
}

// eligibility classifies a node for one request. Values from leaving upwards mean that the node is allowed and
// reachable.
type eligibility uint8

const (
	gone      eligibility = iota // revoked, left or dead
	ruledOut                     // a hard rule excludes it
	leaving                      // draining
	tried                        // refused this request, or did not answer
	elsewhere                    // outside the location that the client forced
	eligible
)

func (r *request) classify(p *perigee.Peer) eligibility {
	switch {
	case r.view.Desired.Revoked[p.ID] || p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect:
		return gone
	case !r.rules.empty() && r.rules.excludes(p.NodeClaims) != nothing:
		return ruledOut
	case !p.Routable():
		return leaving
	case r.Tried[p.ID]:
		return tried
	case r.Steer.Mode == SteerForce && !r.inPlace(p.NodeClaims):
		return elsewhere
	}
	return eligible
}

// inPlace reports whether the node is in the location that the client requested.
func (r *request) inPlace(n perigee.NodeClaims) bool { return r.place.Matches(n, r.rules.regions) }

// retried reports whether the request was tried before.
func (r *request) retried() bool {
	for _, tried := range r.Tried {
		if tried {
			return true
		}
	}
	return false
}

// distance returns the measured round-trip time to a node, or an estimate if there is no measurement.
func (r *request) distance(p *perigee.Peer, f *Fact) time.Duration {
	switch {
	case p.ID == r.Entry:
		return 0
	case f.Measured:
		return f.RTT
	}
	return r.estimates.to(p.Region, r.origin, r.rules.regions)
}

// choice is a candidate node with the ranking inputs that are the same for every request.
type choice struct {
	peer          *perigee.Peer
	warmth        perigee.Warmth
	tier          int           // index of the first matching prefer entry, or len(prefer) if none matches
	last          int           // len(prefer)
	hasPreference bool          // the client prefers a location
	preferred     bool          // the node is in the client's preferred location
	local         bool          // the node is the entry node
	estimate      time.Duration // estimated round-trip time from the entry node
	target        time.Duration // round-trip time from the node to the near target
}

func (r *request) choice(p *perigee.Peer, warmth perigee.Warmth) choice {
	return choice{
		peer: p, warmth: warmth,
		tier: tierOf(r.prefer, p.NodeClaims, r.rules.regions), last: len(r.prefer),
		hasPreference: r.Steer.Mode == SteerPrefer,
		preferred:     r.Steer.Mode == SteerPrefer && r.inPlace(p.NodeClaims),
		local:         p.ID == r.Entry,
		estimate:      r.distance(p, &Fact{}),
		target:        r.target.rttFrom(p),
	}
}

// computeScore fills o with the node's current score and priority class.
func (c *choice) computeScore(f *Fact, now time.Time, o *rankedNode) {
	o.peer = c.peer
	load := &c.peer.Load
	if f.Load.Slots > 0 && now.Sub(f.LoadAt) <= LoadTTL || load.Slots == 0 {
		load = &f.Load
	}
	o.used, o.slots = int(load.InFlight), int(load.Slots)
	if load == &f.Load {
		o.used += f.Unreported
	}
	o.used = max(o.used, f.InFlight)

	s := &o.score
	s.Service = assumedService
	if us := cmp.Or(f.Load.Service, load.Service); us > 0 { // a stale service time is better than none
		s.Service = time.Duration(us) * time.Microsecond
	}
	if o.busy() {
		s.Wait = s.Service * time.Duration(o.used+1-o.slots) / time.Duration(o.slots)
	}
	if s.Way = c.estimate; f.Measured && !c.local {
		s.Way = f.RTT
	}
	if c.warmth < perigee.Warm {
		if s.Start = assumedStart; f.Start > 0 {
			s.Start = f.Start
		}
	}
	s.Target, s.Penalty = c.target, f.Penalty
	s.Total = max(s.Way+s.Service+waitWeight*s.Wait+s.Start+s.Target, s.Penalty)

	tier := c.last
	if !o.busy() {
		tier = c.tier
	}
	o.class = classTier * priorityClass(tier)
	if c.hasPreference && (o.busy() || !c.preferred) {
		o.class |= classNotPreferred
	}
	if c.warmth == perigee.Absent {
		o.class |= classFetch
		s.Start += assumedFetch
		s.Total += assumedFetch
	}
	if f.EjectedUntil.After(now) {
		o.class |= classEjected
	}
}

// reason explains why the first option was selected. only means that the hard rules allow no other node.
func (r *request) reason(options []rankedNode, only bool) Reason {
	o := &options[0]
	switch {
	case r.Steer.Mode == SteerForce:
		return ReasonClientForces
	case only:
		return ReasonOnlyAllowed
	case o.class&classEjected != 0:
		return ReasonLastResort
	case o.class&classFetch != 0:
		return ReasonColdFetch
	case r.Steer.Mode == SteerPrefer && o.class&classNotPreferred == 0:
		return ReasonClientPrefers
	case tierOf(r.prefer, o.peer.NodeClaims, r.rules.regions) < len(r.prefer) && !o.busy():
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
	for i := range others {
		n := &others[i]
		if n.class != o.class || n.score.Start > 0 || n.score.Way >= o.score.Way {
			continue
		}
		if n.score.Target > o.score.Target {
			return ReasonThrough
		}
		if n.load() > o.load() || n.score.Wait+n.score.Service > o.score.Wait+o.score.Service {
			return ReasonLessLoaded
		}
	}
	return ReasonNearestWarm
}
