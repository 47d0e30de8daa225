package events

import (
	"crypto/rand"
	"maps"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest/webhook"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/trigger/queue"
	"github.com/perigee-edge/perigee/storage/kv"
)

// Sample returns a made-up event for testing a trigger's handler.
func Sample(fn *perigee.Function, t *perigee.Trigger, now time.Time) (m queue.Message, err error) {
	id := "sample-" + rand.Text()
	switch {
	case t.State != "":
		return newEventMessage(t, fn.Name, id, t.Prefix+"sample", now, bucketChangeEvent{t.State, kv.Change{Key: t.Prefix + "sample", ETag: `"1-1"`, Modified: now}})
	case t.Event == perigee.EventDeploy:
		return newEventMessage(t, fn.Name, id, fn.Name, now, deployEvent{fn.Name, fn.Live.ID})
	case t.Event == perigee.EventNodeDied:
		return newEventMessage(t, fn.Name, id, "sample-1", now, nodeDiedEvent{"sample-1", "fra"})
	case t.Event == bundle.EventProblem:
		return newProblemMessage(t, fn.Name, sampleProblem(id, now), now)
	case t.Webhook != "":
		return sampleWebhook(t, fn.Name, id, now)
	}
	return queue.Message{ID: id, Header: cloudEventHeaders(t, fn.Name, "", now, "")}, nil
}

func sampleProblem(id string, now time.Time) ProblemEvent {
	return ProblemEvent{
		Incident: id,
		State:    ProblemStarted,
		Problem: admin.Problem{
			Kind:     admin.ProblemNodeDown,
			Severity: admin.SeverityWarning,
			Subject:  admin.Subject{Node: "sample-1", Region: "fra"},
			Message:  "sample-1 is dead (this is only a test)",
			Command:  "perigee node ls",
			Since:    now,
		},
	}
}

// sampleWebhook imitates the test event of the trigger's webhook sender.
func sampleWebhook(t *perigee.Trigger, function, id string, now time.Time) (m queue.Message, err error) {
	kind, data, fields := "test", map[string]any{"type": "test", "timestamp": now, "data": map[string]any{}}, http.Header{"Webhook-Id": {id}}
	switch t.Webhook {
	case webhook.GitHub:
		kind, data, fields = "ping", map[string]any{"zen": "Keep it logically awesome.", "hook_id": 1}, http.Header{"X-Github-Event": {"ping"}, "X-Github-Delivery": {id}}
	case webhook.Stripe:
		kind, fields = "invoice.paid", nil
		data = map[string]any{"id": id, "object": "event", "type": kind, "created": now.Unix(), "livemode": false, "data": map[string]any{"object": map[string]any{"id": "in_sample", "object": "invoice", "status": "paid"}}}
	}
	m, err = newEventMessage(t, function, id, kind, now, data)
	maps.Copy(m.Header, fields)
	return m, err
}
