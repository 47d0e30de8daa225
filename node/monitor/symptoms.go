package monitor

import (
	"context"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
)

// This file finds the functions whose clients get errors or wait in vain, and those that throw outside their responses.

const (
	// sampledRequests is the number of failed requests, from each gateway, in which a function's causes are looked for.
	sampledRequests = 100
	// maxSampledFunctions limits the cost of a status during a large outage. The problems of the others name no cause.
	maxSampledFunctions = 16
)

// symptomProblems reports the failing functions among those that a key may see.
func (mon *Monitor) symptomProblems(ctx context.Context, key perigee.KeyID) (problems []admin.Problem) {
	survey, v := mon.Traffic.Survey(ctx, key, peerProblemsTimeout), mon.Gossip.View()

	// Production comes first, so that broken previews do not use up the samples.
	functions := slices.Clone(v.Desired.ByName())
	slices.SortStableFunc(functions, func(a, b *perigee.Function) int {
		return strings.Compare(a.Live.Manifest.Environment.Name, b.Live.Manifest.Environment.Name)
	})

	ctx, cancel := context.WithTimeout(ctx, peerProblemsTimeout)
	defer cancel()
	var troubled []*diagnosis.Symptoms
	var group errgroup.Group
	group.SetLimit(4)
	sampled := 0
	for _, fn := range functions {
		uncaught, throws := survey.Uncaught[fn.Name]
		if !throws && len(survey.Routes[fn.Name]) == 0 {
			continue
		}

		s := &diagnosis.Symptoms{
			Function:   fn.Name,
			Routes:     survey.Routes[fn.Name],
			Uncaught:   uncaught,
			Split:      mon.Rollouts.SplitOf(v, fn),
			LastChange: mon.lastChange(fn.Name),
		}
		troubled = append(troubled, s)
		if sampled < maxSampledFunctions && s.NeedsCause() {
			sampled++
			group.Go(func() error { s.Failed = survey.Failed(ctx, fn.Name, sampledRequests); return nil })
		}
	}
	_ = group.Wait() // the goroutines return no errors

	for _, s := range troubled {
		problems = append(problems, s.Problems()...)
	}
	return problems
}

// lastChange returns the latest change that may have broken or repaired a function, or nil. Symptoms are not counted by
// revision, so an automatic rollback is such a change too.
func (mon *Monitor) lastChange(function string) *admin.Change {
	h := mon.History.Query(admin.HistoryQuery{Function: function, Limit: 1}, func(c *admin.Change) bool {
		return c.Action != admin.ActionCachePurge && c.Action != admin.ActionDomainAdd && c.Action != admin.ActionDomainRemove
	})
	if len(h.Changes) == 0 {
		return nil
	}
	change := &h.Changes[0]
	change.KeyName = mon.Gossip.KeyName(change.Key)
	return change
}
