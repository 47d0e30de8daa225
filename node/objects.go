package node

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/object"
	"github.com/perigee-edge/perigee/node/workflow"
)

// initObjects sets up the service that runs and calls Durable Objects.
func (n *Node) initObjects() {
	n.objects = object.New(object.Config{
		Self:    n.Claims(),
		View:    n.View,
		Watch:   n.gossip.Watch,
		Groups:  n.groups,
		Store:   n.objectStore,
		Memory:  int64(n.cfg.MemoryBudget / 8),
		Metrics: object.NewMetrics(n.metricsRegistry),
		Spans:   n.spans(),
		Logger:  n.log,
		Crowded: func(id perigee.RevisionID) bool { return n.runtime.ObjectsCrowded(id) },
		Publish: func(flags map[string]perigee.ObjectFlags) {
			n.gossip.SetRow(func(r *perigee.Row) { r.Objects = flags })
		},
		Observe: func(s edgeproxy.RequestSummary) { n.recorder.ObserveEvent(s) },
	})
	n.objectStore.HandleReports(workflow.Answer)
	n.workflows = &workflow.Monitor{View: n.View, Groups: n.groups, Store: n.objectStore}
	if n.isDrill() {
		n.objectStore.HandleAlarms(nil)
	}
}

// finishSteps waits for the running steps of Workflows, while the node still serves the calls that they make. That time is
// in addition to the drain, and at most as long.
func (n *Node) finishSteps(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.DrainTimeout)
	defer cancel()
	n.objects.FinishSteps(ctx)
}
