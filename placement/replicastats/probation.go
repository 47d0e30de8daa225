package replicastats

import (
	"math"
	"time"
)

// A proposed move takes effect at once, but on probation: it gets a few requests to show that it beats the nearest region.
// The burden of proof is on the move, so neither noise nor slow responses can prolong a harmful one. A move that fails to
// convince can still win a trial.

const (
	probationRequests = 16

	resultsToCompare = 3 // on each side
	errorsToConfirm  = 3.0
	errorsToReject   = 2.0
	// One result in the nearest region confirms a move if the gain is within this factor of the predicted one.
	predictionTolerance = 1.5
)

type probation struct {
	nearest      *region
	gain         float64 // predicted, in milliseconds
	sent, probes int     // requests to the current region and to the nearest one
	sentAt       time.Time
	own, other   summary // of the current region and the nearest one
	warm         summary // own without its first result, which may have waited for new connections
	fastestOther float64
}

// updateProbation starts a probation if the current region has not beaten the nearest one, and ends one that is stuck.
func (c *Class) updateProbation(options []Option, now time.Time) {
	own, nearest := readyIn(options, c.current), readyIn(options, c.nearest)
	switch p := c.probation; {
	case c.current == c.nearest || c.nearest.lostTo == c.current:
		c.probation = nil
	case own < 0 || nearest < 0:
	case p == nil || p.nearest != c.nearest:
		gain := options[nearest].Way + options[nearest].Data - options[own].Way - options[own].Data
		c.probation, c.trial = &probation{nearest: c.nearest, gain: millis(gain)}, nil
	case p.sent >= probationRequests && now.Sub(p.sentAt) > maxResultWait:
		c.endProbation(false, now)
	}
}

// assign takes a choice of the current region, and the index of the nearest option.
func (p *probation) assign(choice Choice, nearest int, now time.Time) Choice {
	switch {
	case p.sent >= probationRequests:
		choice = Choice{Index: nearest, Decided: true}
	case p.own.n >= resultsToCompare && p.probes <= int(p.other.n) && p.sent >= p.sentBeforeProbe():
		choice.Index, choice.Probe = nearest, true
		p.probes++
	default:
		p.sent, p.sentAt = p.sent+1, now
	}
	choice.probation = p
	return choice
}

// sentBeforeProbe returns how many requests the current region gets before the next probe. There is no hurry after a probe that
// was as slow as predicted.
func (p *probation) sentBeforeProbe() int {
	if p.probes == 1 && p.probesShowPredictedGain(0) {
		return 2*resultsToCompare + p.probes
	}
	return resultsToCompare + p.probes
}

// refund takes back a request whose result says nothing about its region.
func (p *probation) refund(choice Choice) {
	switch {
	case choice.Probe:
		p.probes--
	case choice.Moved:
		p.sent--
	}
}

func (c *Class) recordProbation(r *region, s sample, now time.Time) {
	p := c.probation
	if r == c.current {
		if p.own.n > 0 {
			p.warm.add(s)
		}
		p.own.add(s)
	} else {
		if p.other.n == 0 || float64(s.millis) < p.fastestOther {
			p.fastestOther = float64(s.millis)
		}
		p.other.add(s)
	}

	switch {
	case p.own.n < resultsToCompare || p.other.n == 0:
	case p.confirmsPrediction() || p.isClearlyBetter():
		c.endProbation(true, now)
	case p.isClearlyWorse() || (p.own.n >= probationRequests && p.other.n >= 2*resultsToCompare):
		c.endProbation(false, now)
	}
}

// confirmsPrediction reports whether the first one or two results from the nearest region show the predicted gain.
func (p *probation) confirmsPrediction() bool {
	return p.matchesPrediction() || (p.other.n == 2 && p.probesShowPredictedGain(errorsToConfirm))
}

func (p *probation) matchesPrediction() bool {
	gain := p.other.mean() - p.own.mean()
	clearGain := p.other.n == 1 && p.own.excess(p.other) == 0 && gain > errorsToConfirm*p.own.deviation()
	return clearGain && gain > p.gain/predictionTolerance && gain < p.gain*predictionTolerance
}

// probesShowPredictedGain reports whether every probe has lost by about the predicted time or more, and by some standard
// deviations of the current region's results.
func (p *probation) probesShowPredictedGain(deviations float64) bool {
	gain := p.fastestOther - p.warm.mean()
	return p.own.excess(p.other) == 0 && p.fastestOther > p.own.mean() && gain > max(p.gain/predictionTolerance, deviations*p.warm.deviation())
}

func (p *probation) isClearlyBetter() bool {
	worse, _ := p.own.evidenceOfWorseMix(p.other)
	better, _ := p.other.evidenceOfWorseMix(p.own)
	return worse < 1 && (better >= strongEvidence || p.gainInErrors() >= errorsToConfirm)
}

func (p *probation) isClearlyWorse() bool {
	if worse, _ := p.own.evidenceOfWorseMix(p.other); worse >= weakEvidence {
		return worse >= strongEvidence // the refusal is reported only then
	}
	return p.other.excess(p.own) == 0 && p.gainInErrors() <= -errorsToReject
}

// gainInErrors returns the measured gain in standard errors, or 0 if there are too few results.
func (p *probation) gainInErrors() float64 {
	if p.other.n < resultsToCompare {
		return 0
	}
	ownError, otherError := p.own.deviation()/math.Sqrt(p.own.n), max(p.own.deviation(), p.other.deviation())/math.Sqrt(p.other.n)
	return (p.other.mean() - p.own.mean()) / max(0.1, math.Hypot(ownError, otherError))
}

func (c *Class) endProbation(confirmed bool, now time.Time) {
	p, loser := c.probation, c.nearest
	if !confirmed {
		loser = c.current
		loser.noteRefusals(p.own, p.other, now)
		c.moveTo(c.nearest)
	}
	c.probation, c.nextTrial = nil, c.results+2*minSpacing
	loser.triedAt, loser.lostTo = c.results, c.current
	if confirmed {
		c.spacing *= spacingGrowth
		c.nextTrial = c.results + c.spacing
	}
}
