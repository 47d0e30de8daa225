package traffic

import (
	"math"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx"
)

// Symptom is what a request's outcome means, given what is normal for its route. Nodes exchange counts in this order, so
// new symptoms go at the end.
type Symptom int

// A request has exactly one of these.
const (
	NoSymptom  Symptom = iota
	Failed             // a 5xx response
	BrokenOff          // an incomplete response
	GaveUp             // the client left after a wait that is abnormal for the route
	Unanswered         // the client left after a long time, but the route may be a long poll or a stream
	Slow               // the request took several times as long as usual
	Limited            // status 429
	Rejected           // another 4xx, on a route that rarely has one
	Redirected         // a redirect, on a route that rarely has one
	TimedOut           // the timeout ended a response that had begun, but the route may be a quiet stream
	numSymptoms
)

const (
	// A request is slow if it takes slowFactor times the usual mean. However a route's durations are distributed, at most a
	// quarter of them can do that without a change.
	slowFactor = 4
	// MinSlowdown is the least additional wait that counts as slow.
	MinSlowdown = 50 * time.Millisecond
	// minBodySlowdown is the same for the whole response, which also depends on the client's network.
	minBodySlowdown = time.Second

	// A client has given up if it has waited giveUpFactor times the usual mean, and at least MinGiveUpWait.
	giveUpFactor = 2
	// MinGiveUpWait is longer than a search box waits for the next key, and shorter than common timeouts.
	MinGiveUpWait = 2500 * time.Millisecond
	// A route that usually waits this long may be a long poll. Without news, that looks exactly like a hang.
	minPollWait = time.Second

	// rareShare is the share of a route's requests below which an ending is unusual.
	rareShare = 0.2

	// A baseline learns from batches, which have at least minBatch responses and last at least a slot. It gets used to worse
	// values within about an hour, and to better ones within minutes.
	minBatch       = 5
	weightOfWorse  = 1.0 / 90
	weightOfBetter = 1.0 / 4
)

// FinishedRequest is a finished request, as far as Routes needs it.
type FinishedRequest struct {
	Function, Method string
	Path             string // "" if it may not be recorded
	Outcome          reqctx.Outcome
	Status           int
	FromGateway      bool   // the gateway has generated the response, or the function has thrown
	Client           uint16 // equal for the requests of one client; 0 if unknown, as for a call from a function
	Ended            time.Time
	Wait, Duration   time.Duration // until the response began, and until it ended
	Untimed          bool          // a cold start or the cache has decided the duration
	TimedOut         bool          // the function's timeout has ended it
}

func (r *FinishedRequest) isRejected() bool { return r.Status/100 == 4 && !r.Outcome.ClientLeft() }

func (r *FinishedRequest) succeeded() bool { return r.Outcome == reqctx.Served && !r.isRejected() }

func (r *FinishedRequest) isOwn503() bool {
	return r.Status == http.StatusServiceUnavailable && !r.FromGateway
}

func (r *FinishedRequest) isRedirected() bool {
	return r.Status/100 == 3 && r.Status != http.StatusNotModified
}

func (r *FinishedRequest) leftLate() bool {
	return r.Outcome.ClientLeft() && r.Duration >= MinGiveUpWait
}

func (r *FinishedRequest) timedOutInBody() bool { return r.Outcome == reqctx.BrokenOff && r.TimedOut }

// baseline is what is normal for a route on one gateway. Only responses complete a batch, so a total outage never becomes
// normal.
type baseline struct {
	known                      bool
	wait, duration             time.Duration // means
	left, rejected, redirected float64       // shares

	batch, previous failureBatch
	learnedAt       int64 // the slot in which the previous batch ended
}

// failureBatch sums up the requests that a baseline has yet to learn from.
type failureBatch struct {
	requests, left, rejected, redirected float64

	timed          int
	wait, duration time.Duration
}

// symptomOf judges a request. own is false if b is not the baseline of its route, but of a wider group of requests.
func (b *baseline) symptomOf(r *FinishedRequest, own bool) Symptom {
	isRare := func(share float64) bool { return own && share < rareShare }

	switch {
	case r.Outcome == reqctx.Failed:
		return Failed
	case r.timedOutInBody() && !isRare(b.left):
		return TimedOut
	case r.Outcome == reqctx.BrokenOff:
		return BrokenOff
	case r.Status == http.StatusTooManyRequests:
		return Limited
	case r.Outcome.ClientLeft():
		return b.symptomOfLeaving(r, own)
	case r.isRejected() && isRare(b.rejected):
		return Rejected
	case r.isRedirected() && isRare(b.redirected):
		return Redirected
	case b.isSlow(r) && !r.isRejected():
		return Slow
	}
	return NoSymptom
}

func (b *baseline) symptomOfLeaving(r *FinishedRequest, own bool) Symptom {
	abandoned := r.Outcome == reqctx.Abandoned
	overdue := abandoned && r.Wait >= max(MinGiveUpWait, giveUpFactor*b.wait)

	switch {
	case overdue && !own:
		return Unanswered
	case !own, b.left >= rareShare:
		return NoSymptom
	case overdue && r.Wait < slowFactor*b.latestWait(): // the route still responds after similar waits
		return Unanswered
	case overdue && b.wait >= minPollWait:
		return Unanswered
	case overdue:
		return GaveUp
	case r.leftLate() && r.Duration >= giveUpFactor*b.duration: // the response has stalled after its header
		return Unanswered
	case abandoned && b.isSlow(r):
		return Slow
	}
	return NoSymptom
}

// latestWait returns the mean wait for the latest responses. The first ones of a long poll are the quickest, so its baseline
// starts too low.
func (b *baseline) latestWait() time.Duration {
	return max(b.batch.meanWait(), b.previous.meanWait())
}

func (b *baseline) isSlow(r *FinishedRequest) bool {
	beganLate := r.Wait > max(slowFactor*b.wait, b.wait+MinSlowdown)
	endedLate := r.Duration > max(slowFactor*b.duration, b.duration+minBodySlowdown)
	return b.known && !r.Untimed && (beganLate || endedLate)
}

// learn adds a request that ended in a slot.
func (b *baseline) learn(r *FinishedRequest, slot int64) {
	n := &b.batch
	n.add(r)
	if n.timed < minBatch || (b.known && slot == b.learnedAt) {
		return
	}

	b.wait = b.adaptDuration(b.wait, n.meanWait())
	b.duration = b.adaptDuration(b.duration, n.duration/time.Duration(n.timed))
	b.left = b.adapt(b.left, n.left/n.requests)
	b.rejected = b.adapt(b.rejected, n.rejected/n.requests)
	b.redirected = b.adapt(b.redirected, n.redirected/n.requests)
	b.known, b.learnedAt = true, slot
	b.previous, b.batch = b.batch, failureBatch{}
}

func (b *baseline) adapt(usual, latest float64) float64 {
	switch {
	case !b.known:
		return latest
	case latest > usual:
		return usual + weightOfWorse*(latest-usual)
	}
	return usual + weightOfBetter*(latest-usual)
}

// adaptDuration works on logarithms, so that a greater slowdown takes longer to become normal.
func (b *baseline) adaptDuration(usual, latest time.Duration) time.Duration {
	return time.Duration(math.Expm1(b.adapt(math.Log1p(float64(usual)), math.Log1p(float64(latest)))))
}

func (n *failureBatch) meanWait() time.Duration { return n.wait / time.Duration(max(n.timed, 1)) }

func (n *failureBatch) add(r *FinishedRequest) {
	n.requests++
	switch {
	case r.leftLate(), r.timedOutInBody(): // the two ways in which a stream ends
		n.left++
	case r.isRejected():
		n.rejected++
	case r.isRedirected():
		n.redirected++
	}

	if r.succeeded() && !r.Untimed {
		n.timed++
		n.wait += r.Wait
		n.duration += r.Duration
	}
}
