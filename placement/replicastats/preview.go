package replicastats

import (
	"time"

	"github.com/perigee-edge/perigee"
)

// A preview says how requests are being routed, and changes nothing. It leaves out the single probes that only become due
// with a request.

// Side is a Plan, with the share of the requests that get it.
type Side struct {
	Plan  Plan
	Share float64
}

// Suspicion describes a comparison in progress.
type Suspicion struct {
	Node      perigee.NodeID
	Cause     string // the cause of its latest failure
	OneClient bool   // only the requests of one client take part
}

// Preview returns the plans that a request may get, the likeliest first, and the comparison that includes it, if any. An
// unknown client stands for one that takes part. The plans must not be recorded.
func (t *Tracker) Preview(r Request, knownClient bool, now time.Time) ([]Side, *Suspicion) {
	c := t.comparison
	if c != nil && !knownClient && !c.scope.anyClient {
		r.Client = c.scope.example.Client
	}
	p := Plan{request: r, measured: true, preview: true}
	if c == nil || c.isAbandoned(now) || !c.includes(r) {
		return []Side{{p, 1}}, nil
	}
	p.comparison = c
	sides := []Side{{p, c.suspectShare()}, {p, 1 - c.suspectShare()}}
	sides[0].Plan.toSuspect = true
	if sides[0].Share < sides[1].Share {
		sides[0], sides[1] = sides[1], sides[0]
	}
	return sides, &Suspicion{Node: c.suspect.id, Cause: c.suspect.failures.cause, OneClient: !c.scope.anyClient}
}

// Preview returns the usual result of Choose, and the option to which a trial diverts a share of the requests.
func (c *Class) Preview(options []Option, now time.Time) (usual Choice, challenger int, share float64) {
	usual = c.chooseCurrent(options, now)
	if !usual.Decided {
		return usual, 0, 0
	}

	if nearest := readyIn(options, c.nearest); c.probation != nil && nearest >= 0 {
		p := *c.probation
		if next := p.assign(usual, nearest, now); !next.Probe {
			usual = next
		}
		return usual, 0, 0
	}

	t := c.trial
	takesRequests := t != nil && t.hasRoom() && !t.isStuck(now)
	if takesRequests && readyIn(options, t.challenger) >= 0 {
		return usual, readyIn(options, t.challenger), t.challengerShare()
	}

	if i := c.fallbackOfNext(options, now); i >= 0 {
		usual = Choice{Index: i}
	}
	return usual, 0, 0
}
