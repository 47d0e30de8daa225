package events

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/trigger/queue"
	"github.com/perigee-edge/perigee/storage/kv"
)

// newEventMessage builds the message for an event. Every node must derive the same id for the same event.
func newEventMessage(t *perigee.Trigger, function, id, subject string, at time.Time, data any) (queue.Message, error) {
	body, err := json.Marshal(data)
	return queue.Message{ID: id, Header: cloudEventHeaders(t, function, subject, at, "application/json"), Body: body}, err
}

// cloudEventHeaders returns the CloudEvents headers of an event, except for its ID.
func cloudEventHeaders(t *perigee.Trigger, function, subject string, at time.Time, mediaType string) http.Header {
	h := http.Header{
		"Ce-Type":   {"dev.perigee." + cmp.Or(t.Event, t.Kind())},
		"Ce-Source": {"/functions/" + function + "/" + strings.ReplaceAll(t.Line(), ":", "/")},
		"Ce-Time":   {at.UTC().Format(time.RFC3339Nano)},
	}
	if subject != "" {
		h.Set("Ce-Subject", url.PathEscape(subject))
	}
	if mediaType != "" {
		h.Set("Content-Type", mediaType)
	}
	return h
}

// bucketChangeEvent is the data of a dev.perigee.state event.
type bucketChangeEvent struct {
	Bucket string `json:"bucket"`
	kv.Change
}

// pollBucketChanges returns the changes to a bucket since the trigger was deployed. The position is a kv.Changes mark.
func (r *Runner) pollBucketChanges(ctx context.Context, j eventSubscription, position string) (list []queue.Message, next string, more bool, err error) {
	t := &j.trigger.Trigger
	since, added := r.cfg.Triggers(j.function).DeployedSince(j.trigger)
	page, err := r.bucket(j.function, t.State).Changes(ctx, t.Prefix, position, since)
	if err != nil {
		return nil, position, false, err
	}
	for _, c := range page.Keys {
		if added && c.Modified.UnixMilli() < since.UnixMilli() { // written while the trigger was not deployed
			continue
		}
		m, err := newEventMessage(t, j.function, c.Key+" "+c.ETag, c.Key, c.Modified, bucketChangeEvent{t.State, c})
		if err != nil {
			return nil, position, false, err
		}
		list = append(list, m)
	}
	return list, page.Mark, page.More, nil
}

// deployEvent is the data of a dev.perigee.deploy event.
type deployEvent struct {
	Function string             `json:"function"`
	Revision perigee.RevisionID `json:"revision"`
}

// pollDeploys returns the functions whose live revision has changed. The position maps each function to the record
// that made its revision live. The first call reports only the subscribing function, whose own deploy is the
// first event.
func (r *Runner) pollDeploys(_ context.Context, j eventSubscription, position string) (list []queue.Message, next string, more bool, err error) {
	reported, err := decodePosition(position)
	now := map[string]string{}
	since, added := r.cfg.Triggers(j.function).DeployedSince(j.trigger)
	for _, fn := range r.cfg.View().Desired.ByName() {
		now[fn.Name] = fn.Head.String()
		skippedAtFirstCall := position == "" && fn.Name != j.function
		if err != nil || reported[fn.Name] == now[fn.Name] || skippedAtFirstCall {
			continue
		}
		if added && len(fn.Timeline) > 0 && fn.Timeline[0].At.Before(since) { // the function was deployed before the trigger existed
			continue
		}

		var m queue.Message
		m, err = newEventMessage(&j.trigger.Trigger, j.function, fn.Name+" "+now[fn.Name], fn.Name, time.Now(), deployEvent{fn.Name, fn.Live.ID})
		list = append(list, m)
	}
	return withEncodedPosition(list, now, err)
}

// nodeDiedEvent is the data of a dev.perigee.node-died event.
type nodeDiedEvent struct {
	Node   perigee.NodeID `json:"node"`
	Region perigee.Region `json:"region"`
}

// cursorKeyTriggerAddedAt is the entry of the node-died cursor that records when the trigger was added. It is not a
// valid node ID.
const cursorKeyTriggerAddedAt = "/added"

// pollDeadNodes returns the nodes that have died. The position maps each dead node to its last incarnation. An entry
// stays until the node is seen again, because a primary that has just started may not know about every node.
func (r *Runner) pollDeadNodes(_ context.Context, j eventSubscription, position string) (list []queue.Message, next string, more bool, err error) {
	reported, err := decodePosition(position)
	v, now := r.cfg.View(), map[string]string{}
	for id, was := range reported {
		if p := v.Observed.Nodes[perigee.NodeID(id)]; p == nil || p.State == perigee.NodeDead {
			now[id] = was
		}
	}

	first := position == ""
	if since, added := r.cfg.Triggers(j.function).DeployedSince(j.trigger); added {
		now[cursorKeyTriggerAddedAt] = strconv.FormatInt(since.UnixMilli(), 10)
		first = reported[cursorKeyTriggerAddedAt] != now[cursorKeyTriggerAddedAt]
	}

	for _, p := range v.Observed.ByID() {
		id, last := string(p.ID), fmt.Sprintf("%d.%d", p.Incarnation, p.Seq)
		alreadyReported := reported[id] != "" && (p.Incarnation == 0 || reported[id] == last)
		if err != nil || p.State != perigee.NodeDead || alreadyReported {
			continue
		}

		now[id] = last
		if !first { // otherwise the node died before the trigger was added
			var m queue.Message
			m, err = newEventMessage(&j.trigger.Trigger, j.function, id+" "+last, id, time.Now(), nodeDiedEvent{p.ID, p.Region})
			list = append(list, m)
		}
	}
	return withEncodedPosition(list, now, err)
}

// decodePosition parses a position written by withEncodedPosition.
func decodePosition(position string) (reported map[string]string, err error) {
	if position == "" {
		return nil, nil
	}
	if err := json.Unmarshal([]byte(position), &reported); err != nil {
		return nil, fmt.Errorf("invalid event cursor: %w", err)
	}
	return reported, nil
}

// withEncodedPosition returns the results of an eventSource, with the map now encoded as the next cursor position. Equal
// maps have the same encoding, so an unchanged cursor is not rewritten.
func withEncodedPosition(list []queue.Message, now map[string]string, err error) ([]queue.Message, string, bool, error) {
	text, failed := json.Marshal(now)
	return list, string(text), false, errors.Join(err, failed)
}
