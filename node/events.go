package node

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/ops/triggerset"
	"github.com/perigee-edge/perigee/node/cron"
	"github.com/perigee-edge/perigee/node/events"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/queue"
	"github.com/perigee-edge/perigee/runtime"
)

// initEvents creates the event runner.
func (n *Node) initEvents() {
	n.events = events.New(events.Config{
		Self: n.ID(), View: n.View, Watch: n.state.WatchLed, Led: n.state.Led, Resting: n.handedOver.Load, State: n.state.Do, Written: n.state.Written,
		Send: n.queue.Send, Rollout: n.rollouts.Of, Logger: n.log,
	})
}

// withWebhookGate wraps the node's runtime so that it verifies and enqueues webhooks.
func (n *Node) withWebhookGate(local edgeproxy.Local) edgeproxy.Local {
	return &events.Gate{
		Local: local, Runner: n.events, Secret: n.secrets.Value,
		Path: func(m *perigee.Manifest, r *http.Request) string {
			return worker.PathSeen(m, n.View().Desired.Domain, r)
		},
		Now: func() time.Time {
			c := n.gossip.Clocks()
			if c.Peer != "" { // with only two clocks, either could be wrong
				c.Off = 0
			}
			return time.Now().Add(c.Off)
		},
		Refuse: func(function string, rev perigee.RevisionID, request, text string) {
			n.logBuffer.Keep(runtime.Line{Time: time.Now(), Level: slog.LevelWarn, Function: function, Revision: rev, Request: request, Text: text})
		},
	}
}

// sampleTriggerRequest turns r into a sample request of the function's trigger at path. The headers and body of r override
// those of the sample.
func (n *Node) sampleTriggerRequest(r *http.Request, function, path string) (*http.Request, error) {
	fn := n.View().Desired.Functions[function]
	if fn == nil {
		return nil, fmt.Errorf("unknown function %q: `perigee ls` lists the deployed functions", function)
	}
	var paths []string
	if plain, err := url.PathUnescape(path); err == nil {
		path = plain
	}
	fn = n.rollouts.Of(n.View(), fn).Function(fn)
	for _, t := range triggerset.FromManifest(&fn.Live.Manifest) {
		if t.Where() != path {
			paths = append(paths, t.Where())
			continue
		}
		if t.Cron != "" {
			return cron.Trigger(r, function, "now", time.Now()), nil
		}
		return sampleMessageRequest(r, fn, t)
	}
	return nil, fmt.Errorf("%s has no trigger at %s: its trigger paths are %q", function, path, paths)
}

// sampleMessageRequest turns r into the delivery of a sample message, in the format that the trigger uses.
func sampleMessageRequest(r *http.Request, fn *perigee.Function, t triggerset.Trigger) (*http.Request, error) {
	sample, err := events.Sample(fn, &t.Trigger, time.Now())
	if err != nil {
		return nil, err
	}
	m := &queue.Message{ID: sample.ID, Header: sample.Header, Sent: time.Now(), Body: sample.Body}
	maps.Copy(m.Header, r.Header)
	if r.ContentLength != 0 {
		if m.Body, err = io.ReadAll(http.MaxBytesReader(nil, r.Body, queue.MaxMessage)); err != nil {
			return nil, fmt.Errorf("read the message (at most %d bytes): %w", queue.MaxMessage, err)
		}
	}
	header, body := m.Event(fn.Name, t.QueueName), m.Body
	maps.Copy(header, r.Header)
	if t.Batch > 0 && r.Header.Get("Content-Type") != queue.BatchType {
		header = http.Header{"Content-Type": {queue.BatchType}}
		if body, err = queue.Batch(fn.Name, t.QueueName, []*queue.Message{m}); err != nil {
			return nil, err
		}
	}
	r = r.Clone(perigee.WithTrigger(r.Context(), t.Kind()))
	r.Header, r.Body, r.ContentLength = header, io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return r, nil
}
