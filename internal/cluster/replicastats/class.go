package replicastats

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// Class chooses the region for similar requests at one gateway. Counted round trips propose a region, and the requests go
// there at once. Trials (trial.go) then compare it with the nearest region, and with others that could be faster.
//
// The zero value is ready. For each request, call Choose, Follow or Guard, and then Record.
type Class struct {
	regions                    []*region
	current, nearest, proposed *region
	last, repeated             *region // of the latest result, and of the latest two in a row

	trial     *trial
	results   int // the clock for trials, so that their share does not depend on the request rate
	nextTrial int
	spacing   int // results between trials, for each request that the last trial diverted

	usual      summary // the current region's results when the last trial ended
	unusualRun int     // consecutive results that were much worse
	nextAlarm  int

	lastClient     uint64
	clientChangeAt time.Time
}

// region holds what a Class knows about one region.
type region struct {
	name      perigee.Region
	results   history
	triedAt   int // Class.results at the end of its last trial; 0 if it had none
	notBefore int // it is not explored until Class.results reaches this
	refusal   *refusal
	refusedOn perigee.NodeID // the node of its latest redirect or refusal
	baseline  summary        // its best results as the current region
	fault     *fault
}

// Option is a replica that the hard rules and the preferences allow for a request.
type Option struct {
	Region    perigee.Region
	Way, Data time.Duration // the round trip to the replica, and the predicted network time from there to the data
	Ready     bool          // it has a free slot and has not failed recently
	Full      bool          // it would be ready if it had a free slot
}

// Choice is the option that a request should use.
type Choice struct {
	Index   int
	Decided bool // the option is in the region that the Class chose; otherwise the ranking has decided
	Moved   bool // that region is not the nearest
	Probe   bool // the request goes there only for a trial

	trial *trial
	entry *entry
}

// Response is the result of a request as its client saw it.
type Response struct {
	Node   perigee.NodeID
	Region perigee.Region
	Status Status
	Time   time.Duration // until the response ended or the client gave up, including the way
}

const (
	maxRegions = 32

	resultsBeforeTrial = 3
	minSpacing         = 8
	learningResults    = 1000
	maxSpacing         = 200 // trials then divert 0.5% of the requests

	// A region that no count proposes is explored only if the way there leaves room for this gain.
	minGainToExplore = 20.0 // ms
	// Results before the first exploration. A request that is not safe costs its client more if it fails.
	resultsToExplore       = 12
	resultsToExploreUnsafe = 100
	backOffAfterFailure    = 2000 // results

	// So many unusual results in a row start a trial ahead of time, at most once in maxSpacing results.
	alarmRun = 5

	// While several clients are active, none takes part in a trial twice in a row.
	clientActiveTime = 10 * time.Second
)

// Choose picks an option for a request of a route with several round trips. The options are ranked, best first, and
// there is at least one. chance is a random number in [0, 1).
func (c *Class) Choose(options []Option, r Request, now time.Time, chance float64) Choice {
	c.findNearest(options)
	c.followProposal(options, now)
	if r.Client != c.lastClient && c.results > 0 {
		c.clientChangeAt = now
	}
	c.lastClient = r.Client
	choice := c.Follow(options, now)
	if !choice.Decided {
		return choice
	}
	if t := c.trial; t != nil && (t.isStuck(now) || readyIn(options, t.challenger) < 0) {
		c.endTrial(challengerLoses, now)
	}
	if c.trial == nil && c.results >= c.nextTrial {
		c.beginTrial(options, r.Safe)
	}
	if c.trial == nil {
		c.beginRecheck(options, now)
	}
	t := c.trial
	if t == nil || len(t.entries) > 0 && t.entries[len(t.entries)-1].client == r.Client && now.Sub(c.clientChangeAt) < clientActiveTime {
		return choice
	}
	choice.trial, choice.entry = t, t.join(r.Client, now, chance)
	if choice.entry != nil && choice.entry.toChallenger {
		choice.Index, choice.Probe = readyIn(options, t.challenger), true
	}
	return choice
}

// Follow is like Choose for a request that cannot take part in a trial. It changes nothing.
func (c *Class) Follow(options []Option, now time.Time) Choice {
	if i := readyIn(options, c.current); i >= 0 {
		return Choice{Index: i, Decided: true, Moved: c.current != c.nearest}
	}
	return c.avoidRefusals(options, now)
}

// Guard is like Choose for a request that gains nothing near its data. It explores nothing, and keeps to the ranking
// unless that leads to a region which refuses the requests.
func (c *Class) Guard(options []Option, now time.Time) Choice {
	c.findNearest(options)
	c.current, c.proposed, c.trial = nil, nil, nil
	return c.avoidRefusals(options, now)
}

// readyIn returns the index of the best ready option in a region, or -1.
func readyIn(options []Option, r *region) int {
	return slices.IndexFunc(options, func(o Option) bool { return r != nil && o.Ready && o.Region == r.name })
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
			return r != c.current && r != c.nearest && r != c.proposed && (c.trial == nil || r != c.trial.challenger)
		})
		c.regions = slices.Delete(c.regions, i, i+1)
	}
	r := &region{name: name}
	c.regions = append(c.regions, r)
	return r
}

// cheapest returns the region with the lowest cost. The previous one has a small advantage, so that jitter changes nothing.
func (c *Class) cheapest(options []Option, previous *region, cost func(Option) time.Duration) *region {
	best, least := 0, time.Duration(0)
	for i, o := range options {
		d := cost(o)
		if previous != nil && o.Region == previous.name {
			d -= d/20 + time.Millisecond
		}
		if i == 0 || d < least {
			best, least = i, d
		}
	}
	return c.region(options[best].Region)
}

func (c *Class) findNearest(options []Option) {
	c.nearest = c.cheapest(options, c.nearest, func(o Option) time.Duration { return o.Way })
}

// followProposal moves the requests when the prediction changes. If a trial has overruled the previous prediction, the
// new one must win a trial first.
func (c *Class) followProposal(options []Option, now time.Time) {
	previous := c.proposed
	c.proposed = c.cheapest(options, previous, func(o Option) time.Duration { return o.Way + o.Data })
	gone := c.current == nil || !slices.ContainsFunc(options, func(o Option) bool { return o.Region == c.current.name })
	switch {
	case !gone && c.proposed == previous:
	case (gone || c.current == previous) && !c.proposed.isRefusing(now):
		c.moveTo(c.proposed)
		c.current.results.keep(0) // they date from before the change
		c.nearest.triedAt = 0
	case gone:
		c.moveTo(c.nearest)
	case c.proposed != c.current:
		c.proposed.triedAt, c.nextTrial = 0, min(c.nextTrial, c.results+minSpacing)
	}
}

func (c *Class) moveTo(r *region) {
	c.current, c.trial, c.usual = r, nil, summary{}
	r.fault = nil
	c.spacing, c.nextTrial = minSpacing, c.results+resultsBeforeTrial
}

// beginTrial starts a trial with the region that has waited longest for one, if any deserves it.
func (c *Class) beginTrial(options []Option, safe bool) {
	current := c.current.results.all()
	if current.n < resultsBeforeTrial {
		return
	}
	mayExplore := c.results >= resultsToExploreUnsafe || safe && c.results >= resultsToExplore
	var challenger *region
	longest := 0
	for _, o := range options {
		if !o.Ready || o.Region == c.current.name {
			continue
		}
		r := c.region(o.Region)
		waited := c.results - r.triedAt + 1
		mayGain := millis(o.Way)+minGainToExplore < current.mean()*(1-gainToLeave) || current.share(Refused) >= excessToLeave
		switch {
		case r == c.nearest, r == c.proposed:
			waited *= 2
		case !mayExplore || !mayGain || c.results < r.notBefore:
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
	c.trial = &trial{challenger: challenger, isReturn: challenger == c.nearest}
}

func (c *Class) endTrial(v verdict, now time.Time) {
	t, loser := c.trial, c.trial.challenger
	if f := t.challenger.fault; f != nil {
		f.postpone(now, c.results)
	}
	if t.isRecheck && v != challengerWins { // the ordinary trials keep their schedule
		c.trial = nil
		return
	}
	if v == challengerWins {
		loser = c.current
		if loser.hasDegraded(t) {
			c.noteFault(loser, now)
		}
		if t.challenger.fault != nil { // a relapse must be noticed at once
			c.nextAlarm = 0
		}
		loser.noteRefusals(t.other, t.own, now)
		t.challenger.refusal = nil
		t.challenger.results.keep(min(int(t.own.n), windowSize))
		c.moveTo(t.challenger)
		c.nextTrial = c.results + 2*minSpacing
	} else {
		c.trial, c.nextTrial = nil, c.results+c.waitAfter(t)
		c.nextAlarm = max(c.nextAlarm, c.results+minSpacing*(t.diverted-1))
	}
	if v == challengerFails || loser.isRefusing(now) {
		loser.notBefore = c.results + backOffAfterFailure
	}
	loser.triedAt, c.usual = c.results, c.current.results.all()
}

// waitAfter returns the number of results between a trial that changed nothing and the next one.
func (c *Class) waitAfter(t *trial) int {
	if t.challenger.triedAt == 0 && !t.isReturn { // other regions may be untried too
		return minSpacing * max(1, t.diverted)
	}
	c.spacing = min(5*c.spacing, maxSpacing)
	if c.results < learningResults { // one long trial must not end the learning
		return max(c.spacing, 4*t.diverted)
	}
	return c.spacing * max(1, t.diverted)
}

// Record learns from the result of a request.
func (c *Class) Record(choice Choice, res Response, now time.Time) {
	r, s := c.region(res.Region), sample{millis: float32(millis(res.Time)), status: res.Status}
	r.results.add(s)
	c.results++
	if r == c.last {
		c.repeated = r
	}
	c.last = r
	c.watchForRefusals(r, res, now)
	if r == c.current {
		r.updateBaseline()
	}
	if r == c.current && c.trial == nil {
		c.watchForChange(s)
	}
	if e := choice.entry; e != nil {
		e.sample, e.valid = s, true
	}
	c.Finish(choice, now)
}

// Finish takes the place of Record if the result says nothing about the region, as after a cold start.
func (c *Class) Finish(choice Choice, now time.Time) {
	if choice.entry == nil || choice.trial != c.trial {
		return
	}
	choice.entry.done = true
	if v := c.trial.judge(c.current.results.all()); v != undecided {
		c.endTrial(v, now)
	}
}

// watchForChange makes a trial due if the current region has become much worse.
func (c *Class) watchForChange(s sample) {
	slow := float64(s.millis) > c.usual.slowAbove()
	if c.usual.n == 0 || !slow && c.usual.share(s.status) > 2*rareFailureRate {
		c.unusualRun = 0
		return
	}
	c.unusualRun++
	if c.unusualRun >= alarmRun && c.results >= c.nextAlarm {
		c.current.results.keep(alarmRun)
		c.moveTo(c.current)
		c.nextTrial, c.nextAlarm, c.nearest.triedAt = c.results, c.results+maxSpacing, 0
	}
}

// Measured describes the latest results of a Class.
type Measured struct {
	Region   perigee.Region // where the requests run
	Requests int            // the results on which Median is based; 0 if there are none
	Median   time.Duration
	Nearest  time.Duration // the median in the nearest region; 0 if it is unknown
}

// Measured returns the results in the chosen region, or else in the one that the ranking uses.
func (c *Class) Measured() Measured {
	r := cmp.Or(c.current, c.repeated)
	if r == nil {
		return Measured{}
	}
	return Measured{Region: r.name, Requests: min(r.results.added, windowSize), Median: r.results.median(), Nearest: c.nearest.results.median()}
}
