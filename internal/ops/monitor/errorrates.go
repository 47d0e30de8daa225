package monitor

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/ops/diagnosis"
	"github.com/perigee-edge/perigee/internal/ops/failures"
	"github.com/perigee-edge/perigee/internal/ops/traffic"
	"github.com/perigee-edge/perigee/node/admin"
)

// This file finds the functions whose clients get errors or wait in vain, from the counts that the gateways keep.

const (
	// sampledRequests is the number of a failing function's latest requests in which its causes are looked for.
	sampledRequests = 200
	// maxSampledFunctions limits the cost of a status during a large outage. The others are judged by their counts alone.
	maxSampledFunctions = 16
)

// errorRateProblems reports the failing functions and split candidates among those that a key may see.
func (mon *Monitor) errorRateProblems(ctx context.Context, key perigee.KeyID) []admin.Problem {
	now := time.Now()
	surveyCtx, cancel := context.WithTimeout(ctx, peerProblemsTimeout)
	defer cancel()
	survey, err := mon.Traffic.Survey(surveyCtx, key, now.Add(-failures.Window))
	if err != nil {
		return diagnosis.UnknownErrorRates(err)
	}
	v := mon.Gossip.View()
	failing := diagnosis.FailingFunctions(v, mon.releases(v), survey.Rows, now)

	ctx, cancel = context.WithTimeout(ctx, peerProblemsTimeout)
	defer cancel()
	found := make([][]admin.Problem, len(failing))
	var group errgroup.Group
	group.SetLimit(4)
	for i, rates := range failing {
		if i < maxSampledFunctions {
			group.Go(func() error { found[i] = mon.examine(ctx, survey, rates, now); return nil })
		} else {
			found[i] = rates.Problems(nil, false, nil)
		}
	}
	_ = group.Wait() // the goroutines return no errors
	return slices.Concat(found...)
}

// examine reads a function's latest requests, which tell the cause of its failures and whether they have ended.
func (mon *Monitor) examine(ctx context.Context, survey *traffic.Survey, rates *diagnosis.ErrorRates, now time.Time) []admin.Problem {
	latest, complete := survey.Latest(ctx, rates.Function(), sampledRequests)
	lastChange := mon.lastChange(rates.Function(), func(c *admin.Change) bool { return c.Key != "" })
	return rates.Problems(rates.Relevant(latest, now), complete, lastChange)
}

// symptomProblems reports what else the visitors suffer, for the functions that a key may see.
func (mon *Monitor) symptomProblems(ctx context.Context, key perigee.KeyID) (problems []admin.Problem) {
	routes := mon.Traffic.TroubledRoutes(ctx, key, peerProblemsTimeout)
	for _, fn := range mon.Gossip.View().Desired.ByName() {
		if counts := routes[fn.Name]; len(counts) > 0 {
			// Routes are not counted by revision, so an automatic rollback has to count as a change.
			lastChange := mon.lastChange(fn.Name, func(*admin.Change) bool { return true })
			problems = append(problems, diagnosis.SymptomProblems(fn.Name, counts, lastChange)...)
		}
	}
	return problems
}

// lastChange returns the latest matching change that may have broken or repaired a function, or nil.
func (mon *Monitor) lastChange(function string, matches func(*admin.Change) bool) *admin.Change {
	h := mon.History.Query(admin.HistoryQuery{Function: function, Limit: 1}, func(c *admin.Change) bool {
		return matches(c) && c.Action != admin.ActionCachePurge
	})
	if len(h.Changes) == 0 {
		return nil
	}
	change := &h.Changes[0]
	change.KeyName = mon.Gossip.KeyName(change.Key)
	return change
}
