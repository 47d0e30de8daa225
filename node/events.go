package node

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/node/trigger/cron"
	"github.com/perigee-edge/perigee/node/trigger/events"
	"github.com/perigee-edge/perigee/node/trigger/queue"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/runtime"
)

// triggerConfig returns the dependencies that the event, schedule and queue runners share.
func (n *Node) triggerConfig() trigger.Config {
	return trigger.Config{
		Self:    n.ID(),
		View:    n.View,
		Watch:   n.groups.WatchLed,
		Led:     n.groups.Led,
		Resting: n.triggersRest,
		Rollout: n.rollouts.Of,
		Logger:  n.log,
	}
}

// initEvents creates the event runner.
func (n *Node) initEvents() {
	n.events = events.New(events.Config{
		Config:  n.triggerConfig(),
		Bucket:  n.state.Bucket,
		Written: n.state.Written,
		Send:    n.queue.Send,
		Problems: func(ctx context.Context, receiver *perigee.Revision) (events.ProblemObservation, bool) {
			return n.problems.Observe(ctx, receiver) // the feed is created later
		},
	})
}

// withWebhookGate wraps the node's runtime so that it verifies and enqueues webhooks.
func (n *Node) withWebhookGate(local edgeproxy.Local) edgeproxy.Local {
	return &events.Gate{
		Local:  local,
		Runner: n.events,
		Secret: n.secrets.Value,
		Path: func(m *perigee.Manifest, r *http.Request) string {
			return worker.FunctionPath(m, n.View().Desired, r)
		},
		Now: func() time.Time {
			c := n.gossip.Clocks()
			if c.Peer != "" { // with only two clocks, either could be wrong
				c.Off = 0
			}
			return time.Now().Add(c.Off)
		},
		Refuse: func(function string, rev perigee.RevisionID, request, text string) {
			n.logBuffer.Keep(runtime.Line{
				Time:     time.Now(),
				Level:    slog.LevelWarn,
				Function: function,
				Revision: rev,
				Request:  request,
				Text:     text,
			})
		},
	}
}

// initCron creates the schedule runner.
func (n *Node) initCron() {
	n.cron = cron.New(cron.Config{
		Config: n.triggerConfig(),
		Bucket: n.state.Bucket,
		Serve:  n.serveTrigger,
	})
}

// initQueue creates the queue runner.
func (n *Node) initQueue() {
	n.queue = queue.New(queue.Config{
		Config:  n.triggerConfig(),
		Control: n.meshLink.Control,
		State:   n.state,
		InScope: n.gossip.InScope,
		Serve:   n.serveTrigger,
	})
}
