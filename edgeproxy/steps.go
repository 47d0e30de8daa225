package edgeproxy

import (
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/cache"
	"github.com/perigee-edge/perigee/placement"
)

// This file has the routing steps in their order. They decide, but send nothing: runFunction carries a decision out, and
// ExplainHTTP reports it. A rule that is added anywhere else would be missing from `perigee explain route`.
// Only checkLevel, a route's redirect and a function's password come before the steps, in both handle and ExplainHTTP.

// routingStep is one way to handle a request. The first that applies decides.
type routingStep uint8

const (
	stepSignedURL      routingStep = iota // like stepRanking, but the function's code does not run
	stepPublicFile                        // the gateway has the file; see manifest.GatewaysKeepFiles
	stepCache                             // a miss continues with the next step
	stepSingleInstance                    // only the primary may serve the request
	stepDatabase                          // like stepRanking, in the region of the database that route_by finds
	stepKnownReplay                       // like stepRanking, in the region to which the function has sent similar requests
	stepRanking                           // package placement ranks the nodes, and orderCandidates has the last word

	firstStep = stepSignedURL
)

// routingDecision is the step that applies to a request, with what it has found.
type routingDecision struct {
	step     routingStep
	file     *cache.Entry     // for stepPublicFile
	replay   rememberedReplay // for stepKnownReplay
	database string           // for stepDatabase
}

// decide returns the first step that applies, beginning with from.
func (v *requestState) decide(from routingStep) (d routingDecision) {
	for d.step = from; ; d.step++ {
		var applies bool
		switch d.step {
		case stepSignedURL:
			applies = v.isSignedURL()
		case stepPublicFile:
			d.file, applies = v.keptPublicFile()
		case stepCache:
			applies = v.proxy.responseCache != nil && v.fn.Live.Manifest.Cache.Enabled
		case stepSingleInstance:
			applies = v.needsPrimary()
		case stepDatabase:
			d.database = v.routedDatabase()
			applies = d.database != ""
		case stepKnownReplay:
			if v.mayRememberReplays() {
				d.replay, applies = v.rememberedReplays().find(v)
			}
		case stepRanking:
			applies = true
		}
		if applies {
			return d
		}
	}
}

// rank ranks the nodes that the hard rules allow. chance is a random number in [0, 1).
func (v *requestState) rank(demand *placement.Demand, now time.Time, chance float64) placement.Decision {
	d := placement.Route(*demand, v.view, func(id perigee.NodeID) placement.Fact { return v.nodeStats(id, now) }, now, chance)
	if d.Refusal == nil || !v.mayRelaxSteering {
		return d
	}
	v.relaxSteering()
	demand.Steer = v.regionSteering
	return v.rank(demand, now, chance)
}

// orderCandidates applies the steps that may overrule the ranking: a socket stays in its region, a write transaction stays at
// the primary, and any other request follows the measured results of its class.
func (v *requestState) orderCandidates(ranked []placement.Candidate, demand placement.Demand, now time.Time) (_ []placement.Candidate, atPrimary bool) {
	ranked = v.withoutBlocked(ranked, now)
	ranked[0].Reason = v.reasonWithData(&ranked[0])
	candidates, inRegion := v.keepSocketInRegion(ranked, demand, now)
	atPrimary = !inRegion && v.stayAtPrimary(candidates, now)
	if v.chooseRegion(candidates, atPrimary || inRegion, now) && !atPrimary {
		v.measurement.routed(candidates, now)
	}
	return candidates, atPrimary
}

// moveToFront makes candidate i the first, and keeps the order of the others.
func moveToFront(candidates []placement.Candidate, i int, reason placement.Reason) {
	chosen := candidates[i]
	candidates[0].Reason, chosen.Reason = placement.ReasonNext, reason
	copy(candidates[1:i+1], candidates[:i])
	candidates[0] = chosen
}
