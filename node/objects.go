package node

import (
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/object"
)

// initObjects sets up the service that runs and calls Durable Objects.
func (n *Node) initObjects() {
	n.objects = object.New(object.Config{
		Self: n.Claims(), View: n.View, Watch: n.gossip.Watch, Groups: n.state.Groups(), Store: n.objectStore,
		Memory: int64(n.cfg.MemoryBudget / 8), Metrics: object.NewMetrics(n.metricsRegistry), Logger: n.log,
		Observe: func(s edgeproxy.RequestSummary) { n.observeEvent(s) },
	})
}

// failingObjectWarnings explains why callers of the objects on this node have recently seen errors, and which alarms were lost.
func (n *Node) failingObjectWarnings() (out []admin.Problem) {
	for _, f := range n.objects.Failures() {
		what := "were reset or turned calls away"
		if f.DroppedAlarm {
			what = "lost alarms that failed on every retry, and have to set them again"
		}
		out = append(out, functionProblem(admin.ProblemObjectsFailing, admin.SeverityWarning, f.Function, "perigee logs", fmt.Sprintf(
			"Durable Objects of %s %s (%d so far, the last at %s, in %s): %q",
			f.Function, what, f.Count, f.Last.UTC().Format(time.RFC3339), f.Object, f.Reason)))
	}
	return out
}

// failingInstanceWarnings explains why the clients of a single instance on this node have recently lost their sockets.
func (n *Node) failingInstanceWarnings() (out []admin.Problem) {
	for _, f := range n.replicator.InstanceFailures() {
		out = append(out, functionProblem(admin.ProblemInstanceFailing, admin.SeverityWarning, f.Function, "perigee logs", fmt.Sprintf(
			"the single instance of %s failed at %s, and lost its variables and WebSockets: %.300q", f.Function, f.At.UTC().Format(time.RFC3339), f.Reason)))
	}
	return out
}
