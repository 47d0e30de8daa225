package replicastats

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// Class chooses the region for similar requests at one gateway. Counted round trips propose a region, and the requests go
// there at once, on probation (probation.go). Trials (trial.go) then keep comparing it with the nearest region, and with
// others that could be faster. While its requests hang or fail, most fall back to the nearest region (fallback.go).
//
// The zero value is ready. For each request, call Choose, TryIfSlow, Follow or Guard, and then Record.
type Class struct {
	regions                    []*region
	current, nearest, proposed *region
	report                     report
	onlyTry                    perigee.Region // no other region is explored; "" = any

	probation *probation
	trial     *trial
	watched   []*watchedRequest // oldest first
	results   int               // the clock for trials, so that their share does not depend on the request rate
	nextTrial int
	spacing   int // results between trials, for each request that the last trial diverted

	learningSince int       // results when the prediction or the current region's results last changed
	heldUntil     time.Time // until then, only the nearest region and rechecks get trials

	lastClient     uint64
	clientChangeAt time.Time
}

// region holds what a Class knows about one region.
type region struct {
	name      perigee.Region
	results   history
	record    record
	usedSince time.Time // when record got its first result
	lostTo    *region   // the region that last proved better than this one
	triedAt   int       // Class.results at the end of its last trial; 0 if it had none
	notBefore int       // it is not explored until Class.results reaches this
	refusal   *refusal
	refusedOn perigee.NodeID // the node of its latest redirect or refusal

	fault       *fault
	recoveredAt time.Time // when its last fault ended
	relapses    int       // of that fault
}

// Option is a replica that the hard rules and the preferences allow for a request.
type Option struct {
	Region    perigee.Region
	Way, Data time.Duration // the round trip to the replica, and the predicted network time from there to the data
	Ready     bool          // it has a free slot and has not failed recently
	Full      bool          // it would be ready if it had a free slot
	Cold      bool          // it must load the code first, so it is not proposed or explored, but keeps any role that it has
}

// Choice is the option that a request should use.
type Choice struct {
	Index   int
	Decided bool // the option is in the region that the Class chose; otherwise the ranking has decided
	Moved   bool // that region is not the nearest
	Probe   bool // the request goes there only for a trial

	probation *probation
	trial     *trial
	entry     *entry
	watched   *watchedRequest
}

// Response is the result of a request as its client saw it.
type Response struct {
	Node   perigee.NodeID
	Region perigee.Region
	Status Status
	Time   time.Duration // until the response ended or the client gave up, including the way

	Abandoned bool // the client gave up, so the request would have taken longer than Time
}

const (
	maxRegions = 32

	resultsBeforeTrial = 3
	minSpacing         = 8
	spacingGrowth      = 5
	maxSpacing         = 200 // trials then divert 0.5% of the requests

	// A region that no count proposes is explored only if the way there leaves room for this gain.
	minGainToExplore = 20.0 // ms
	// Results before the first exploration. A request that is not safe costs its client more if it fails.
	resultsToExplore       = 12
	resultsToExploreUnsafe = 100
	backOffAfterFailure    = 2000 // results

	// After learningResults without a change, a route is settled. If a trial moves it then, it stays for holdTime, unless
	// the nearest region is better or something changes.
	learningResults = 800
	holdTime        = time.Hour

	// While several clients are active, none takes part in a trial twice in a row.
	clientActiveTime = 10 * time.Second
)

// Choose picks an option for a request of a route with several round trips. The options are ranked, best first, and
// there is at least one. chance is a random number in [0, 1).
func (c *Class) Choose(options []Option, r Request, now time.Time, chance float64) Choice {
	c.onlyTry = ""
	return c.choose(options, r, now, chance)
}

// TryIfSlow is like Guard, but gives one region trials while the requests take longer than the way there.
func (c *Class) TryIfSlow(there perigee.Region, options []Option, r Request, now time.Time, chance float64) Choice {
	i := slices.IndexFunc(options, func(o Option) bool { return o.Region == there })
	if i < 0 || c.nearest == nil || c.nearest.name == there {
		return c.Guard(options, now)
	}
	hasMoved := c.current != nil && c.current.name == there
	if !hasMoved && !leavesRoomToGain(options[i], c.nearest.results.all()) {
		return c.Guard(options, now)
	}
	if c.current == nil { // unlike a move, this keeps the results and the schedule of the trials
		c.current, c.proposed, c.spacing = c.nearest, c.nearest, max(c.spacing, minSpacing)
	}
	c.onlyTry = there
	return c.choose(options, r, now, chance)
}

// leavesRoomToGain reports whether the way to an option is clearly shorter than the requests take now.
func leavesRoomToGain(o Option, current summary) bool {
	return millis(o.Way)+minGainToExplore < current.mean()*(1-gainToLeave)
}

func (c *Class) choose(options []Option, r Request, now time.Time, chance float64) Choice {
	c.findNearest(options, true)
	c.followProposal(options, now)
	choice := c.assign(options, r, now, chance)
	if choice.probation == nil && choice.entry == nil {
		choice = c.watch(choice, options, now)
	}
	c.noteChoice(choice, options)
	return choice
}

// assign chooses the current region, unless the probation or a trial needs the request elsewhere.
func (c *Class) assign(options []Option, r Request, now time.Time, chance float64) Choice {
	if r.Client != c.lastClient && c.results > 0 {
		c.clientChangeAt = now
	}
	c.lastClient = r.Client

	c.updateProbation(options, now)
	choice := c.chooseCurrent(options, now)
	if !choice.Decided {
		return choice
	}

	// A predicted move takes effect at once, but is undone unless it beats the nearest region. No trial starts during
	// that probation.
	if nearest := readyIn(options, c.nearest); c.probation != nil && nearest >= 0 {
		return c.probation.assign(choice, nearest, now)
	}

	if t := c.trial; t != nil && (t.isStuck(now) || readyIn(options, t.challenger) < 0) {
		c.endTrial(challengerLoses, now)
	}
	if c.trial == nil && c.results >= c.nextTrial {
		c.beginTrial(options, r.Safe, now)
	}
	if c.trial == nil {
		c.beginRecheck(options, now) // tries a region whose fault may have ended
	}
	t := c.trial
	if t == nil {
		return choice
	}

	// While several clients are active, none takes part twice in a row, so that one client cannot move the others.
	sameClient := len(t.entries) > 0 && t.entries[len(t.entries)-1].client == r.Client
	if sameClient && now.Sub(c.clientChangeAt) < clientActiveTime {
		return choice
	}

	// join returns nil while the trial waits for results, so that a burst does not go to a little-known region.
	choice.trial, choice.entry = t, t.join(r.Client, now, chance)
	if choice.entry != nil && choice.entry.toChallenger {
		choice.Index, choice.Probe = readyIn(options, t.challenger), true
	}
	return choice
}

// Follow is like Choose for a request that cannot take part in a trial. It changes nothing.
func (c *Class) Follow(options []Option, now time.Time) Choice {
	choice := c.chooseCurrent(options, now)
	if i := c.fallback(options, now); i >= 0 && choice.Moved && c.awaitsWatched(now) {
		return Choice{Index: i}
	}
	return choice
}

func (c *Class) chooseCurrent(options []Option, now time.Time) Choice {
	if i := readyIn(options, c.current); i >= 0 {
		return Choice{Index: i, Decided: true, Moved: c.current != c.nearest}
	}
	return c.avoidRefusals(options, now)
}

// Guard is like Choose for a request that gains nothing near its data. It explores nothing, and keeps to the ranking
// unless that leads to a region which refuses the requests.
func (c *Class) Guard(options []Option, now time.Time) Choice {
	c.findNearest(options, false) // without trials, a cold replica would have no results to compare with
	c.current, c.proposed, c.trial, c.probation, c.watched = nil, nil, nil, nil, nil
	return c.avoidRefusals(options, now)
}

// readyIn returns the index of the best ready option in a region, or -1.
func readyIn(options []Option, r *region) int {
	return slices.IndexFunc(options, func(o Option) bool { return r != nil && o.Ready && o.Region == r.name })
}

func isOffered(options []Option, r *region) bool {
	return r != nil && slices.ContainsFunc(options, func(o Option) bool { return o.Region == r.name })
}

func (c *Class) find(name perigee.Region) *region {
	for _, r := range c.regions {
		if r.name == name {
			return r
		}
	}
	return nil
}

// region returns the entry of a region. If there is no room for a new one, it replaces the oldest that has no role.
func (c *Class) region(name perigee.Region) *region {
	if r := c.find(name); r != nil {
		return r
	}
	if len(c.regions) == maxRegions {
		i := slices.IndexFunc(c.regions, func(r *region) bool {
			hasRole := r == c.current || r == c.nearest || r == c.proposed
			return !hasRole && (c.trial == nil || r != c.trial.challenger)
		})
		c.regions = slices.Delete(c.regions, i, i+1)
	}
	r := &region{name: name}
	c.regions = append(c.regions, r)
	return r
}

// cheapest returns the region with the lowest cost. The previous one has a small advantage, so that jitter changes nothing.
func (c *Class) cheapest(options []Option, previous *region, mayBeCold bool, cost func(Option) time.Duration) *region {
	best, least := 0, time.Duration(0)
	for i, o := range options {
		d, isPrevious := cost(o), previous != nil && o.Region == previous.name
		if isPrevious {
			d -= d/20 + time.Millisecond
		}
		eligible := !o.Cold || mayBeCold || isPrevious
		if i == 0 || (d < least && eligible) {
			best, least = i, d
		}
	}
	return c.region(options[best].Region)
}

func (c *Class) findNearest(options []Option, mayBeCold bool) {
	c.nearest = c.cheapest(options, c.nearest, mayBeCold, func(o Option) time.Duration { return o.Way })
}

// followProposal moves the requests when the prediction changes. If a trial has overruled the previous prediction, the
// new one must win a trial first.
func (c *Class) followProposal(options []Option, now time.Time) {
	previous := c.proposed
	c.proposed = c.cheapest(options, previous, false, func(o Option) time.Duration { return o.Way + o.Data })
	gone := !isOffered(options, c.current)
	if !gone && c.proposed == previous {
		return
	}

	c.resumeLearning()
	if gone && c.current != nil {
		c.noteFault(now)
	}
	if c.proposed != previous && previous != c.nearest && isOffered(options, previous) { // the data has moved
		previous.lostTo = nil
	}

	// A region that lost is proposed again whenever its replica returns, as during a deploy.
	undone := !gone && c.proposed != c.nearest && c.proposed.lostTo == c.current
	mayFollow := gone || c.current == previous
	switch {
	case mayFollow && !undone && !c.proposed.isRefusing(now):
		c.moveTo(c.proposed)
		c.current.results.keep(0) // they date from before the change
		c.current.record, c.current.fault = record{}, nil
		c.nearest.triedAt = 0
	case gone:
		c.moveTo(c.nearest)
	case c.proposed != c.current:
		c.proposed.triedAt, c.nextTrial = 0, min(c.nextTrial, c.results+minSpacing)
	}
}

func (c *Class) moveTo(r *region) {
	c.current, c.trial, c.probation, c.watched = r, nil, nil, nil
	c.report.bypasses, c.report.comparedWith = 0, summary{}
	c.spacing, c.nextTrial = minSpacing, c.results+resultsBeforeTrial
}

func (c *Class) isSettled() bool { return c.results-c.learningSince >= learningResults }

func (c *Class) resumeLearning() { c.learningSince, c.heldUntil = c.results, time.Time{} }

// beginTrial starts a trial with the region that has waited longest for one, if any deserves it.
func (c *Class) beginTrial(options []Option, safe bool, now time.Time) {
	current := c.current.results.all()
	if current.n < resultsBeforeTrial {
		return
	}

	mayExplore := c.results >= resultsToExploreUnsafe || (safe && c.results >= resultsToExplore)
	var challenger *region
	longest := 0
	for _, o := range options {
		if !o.Ready || o.Region == c.current.name {
			continue
		}

		r := c.region(o.Region)
		waited := c.results - r.triedAt + 1 // at least 1, so that a region that was just tried can still be chosen

		// share counts NotFound and every worse status, so all 4xx, 5xx and unanswered requests. With that many failures, even
		// a region that is too far away to be faster may give better answers.
		mayGain := leavesRoomToGain(o, current) || current.share(NotFound) >= excessToLeave
		worthExploring := !o.Cold && mayExplore && mayGain
		switch {
		case r != c.nearest && now.Before(c.heldUntil): // a settled route has moved recently
			continue
		case r == c.nearest, r == c.proposed:
			// The nearest region is the default, and the proposed one is predicted to be fastest. Both are tried even if
			// they are not worth exploring, and their wait counts double so that their turn comes sooner.
			waited *= 2
		case !worthExploring || c.results < r.notBefore:
			continue
		case c.onlyTry != "" && o.Region != c.onlyTry:
			continue
		}
		if waited > longest {
			challenger, longest = r, waited
		}
	}
	if challenger == nil {
		c.nextTrial = c.results + minSpacing
		return
	}

	// The longer nothing has changed, the more results the challenger needs to win.
	age := min(1, float64(c.results-c.learningSince)/learningResults)
	c.trial = &trial{
		challenger: challenger,
		earlier:    challenger.record.all(), // all its results since they last became much worse
		isReturn:   challenger == c.nearest,
		minResults: age * minResultsToUnsettle,
	}
}

func (c *Class) endTrial(v verdict, now time.Time) {
	t, loser := c.trial, c.trial.challenger
	if f := t.challenger.fault; f != nil {
		f.postpone(t.lastSentAt(now), c.results)
	}
	switch {
	case v == challengerWins, v == challengerRecovers:
		loser = c.current
		c.replaceCurrent(v, now)
	case t.isRecheck: // the ordinary trials keep their schedule
		c.trial = nil
		return
	default:
		c.trial, c.nextTrial = nil, c.results+c.waitAfter(t)
	}
	if v == challengerFails || loser.isRefusing(now) {
		loser.notBefore = c.results + backOffAfterFailure
	}
	loser.triedAt = c.results
}

// replaceCurrent gives the requests to the trial's challenger.
func (c *Class) replaceCurrent(v verdict, now time.Time) {
	t, winner, loser := c.trial, c.trial.challenger, c.current
	switch {
	case v == challengerRecovers:
		winner.recover(now)
	case loser.record.pendingDiffers(): // the trial was quicker than the record
		c.noteFault(now)
	}
	if v == challengerWins && t.showsImprovement() {
		winner.record = record{usual: tallied{summary: t.own}}
	}
	if c.isSettled() {
		c.heldUntil = now.Add(holdTime)
	}
	loser.noteRefusals(t.other, t.own, now)
	winner.refusal, winner.fault, winner.lostTo = nil, nil, nil
	winner.results.keep(min(int(t.own.n), windowSize))
	loser.lostTo, c.nearest.lostTo = winner, winner
	c.moveTo(winner)
	c.nextTrial = c.results + 2*minSpacing
}

// waitAfter returns the number of results between a trial that changed nothing and the next one.
func (c *Class) waitAfter(t *trial) int {
	if t.challenger.triedAt == 0 && !t.isReturn { // other regions may be untried too
		return minSpacing * max(1, t.diverted)
	}
	c.spacing = min(spacingGrowth*c.spacing, maxSpacing)
	if !c.isSettled() { // one long trial must not end the learning
		return max(c.spacing, 4*t.diverted)
	}
	return c.spacing * max(1, t.diverted)
}

// Record learns from the result of a request.
func (c *Class) Record(choice Choice, res Response, now time.Time) {
	r, s := c.region(res.Region), sample{millis: float32(millis(res.Time)), status: res.Status, abandoned: res.Abandoned}
	r.results.add(s)
	c.results++
	c.noteResult(r)
	c.watchForRefusals(r, res, now)
	c.watchForChange(r, s, now)
	if choice.probation != nil && choice.probation == c.probation {
		c.recordProbation(r, s, now)
	}
	if e := choice.entry; e != nil {
		e.sample, e.valid = s, true
	}
	if w := choice.watched; w != nil {
		w.sample, w.done = s, true
	}
	c.finishEntry(choice, now)
}

// Finish takes the place of Record if the result says nothing about the region, as after a cold start.
func (c *Class) Finish(choice Choice, now time.Time) {
	if choice.probation != nil {
		choice.probation.refund(choice)
	}
	c.unwatch(choice.watched)
	c.finishEntry(choice, now)
}

func (c *Class) finishEntry(choice Choice, now time.Time) {
	if choice.entry == nil || choice.trial != c.trial {
		return
	}
	choice.entry.done = true
	if v := c.trial.judge(c.current); v != undecided {
		c.endTrial(v, now)
	}
}

// watchForChange adds a result to the record of its region, and makes a trial due if the current one has become much worse.
func (c *Class) watchForChange(r *region, s sample, now time.Time) {
	if r.record.all().n == 0 {
		r.usedSince = now
	}
	if f := r.fault; f != nil {
		f.during.count(s, f.before.isUnusual(s))
		if r == c.current && f.during.n > maxRecord { // it has kept the requests anyway
			r.fault = nil
		}
	}
	switch changed := r.record.add(s); {
	case changed && r == c.current:
		c.noteFault(now)
		r.results.keep(min(int(r.record.usual.n), windowSize))
		c.resumeLearning()
		c.trial, c.spacing, c.nextTrial, c.nearest.triedAt = nil, minSpacing, c.results, 0
	case changed:
		r.record.restart()
	}
}

// Successor returns the Class for the next revision. It keeps the region and the outcome of the comparisons with it, but
// none of the results.
func (c *Class) Successor() (next Class) {
	same := func(r *region) *region {
		if r == nil {
			return nil
		}
		return next.region(r.name)
	}
	next.current, next.nearest, next.proposed = same(c.current), same(c.nearest), same(c.proposed)
	for _, r := range c.regions {
		if r.lostTo != nil && r.lostTo == c.current {
			same(r).lostTo = next.current
		}
	}
	next.moveTo(next.current)
	return next
}
