package monitor

import (
	"context"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
)

// hintsTimeout is short, because every deploy waits for the hints and can do without them.
const hintsTimeout = time.Second

// Hints returns the entries of the cluster's status that say how its shape slows a function down, or puts its objects at risk.
// They also name the files that its containers lose.
func (mon *Monitor) Hints(ctx context.Context, function string) []admin.Problem {
	hints := []admin.Problem{}
	fn := mon.Gossip.View().Desired.Functions[function]
	if fn == nil {
		return hints
	}
	ctx, cancel := context.WithTimeout(ctx, hintsTimeout)
	defer cancel()
	fromPeers := make(chan []admin.Problem, 1)
	go func() { fromPeers <- mon.peerProblems(ctx) }()
	if fn.Live.Manifest.KeepsState() {
		hints = append(hints, mon.States.Survey(ctx, function).DistantReplicaHints(fn)...)
		hints = append(hints, diagnosis.RegionLossHints(mon.Gossip.View(), fn)...)
	}
	problems := slices.Concat(mon.localProblems(), <-fromPeers)
	// All gateways have the same remedy, so one is enough.
	if i := slices.IndexFunc(problems, func(p admin.Problem) bool { return p.Kind == admin.ProblemDistantGateway }); i >= 0 {
		hints = append(hints, problems[i])
	}
	for _, p := range problems {
		if p.Kind == admin.ProblemContainerFiles && p.Subject.Function == function {
			hints = append(hints, p)
		}
	}
	return slices.DeleteFunc(hints, mon.isIrrelevant)
}

// isIrrelevant reports whether a problem is advice about machines, in a cluster that has none.
func (mon *Monitor) isIrrelevant(p admin.Problem) bool {
	return mon.Simulated && admin.DescribeProblem(string(p.Kind)).AboutMachines
}
