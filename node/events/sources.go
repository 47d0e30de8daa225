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
	"github.com/perigee-edge/perigee/node/queue"
	"github.com/perigee-edge/perigee/state"
)

// event returns a message about something that happened. The id is the same whoever tells it.
func event(t *perigee.Trigger, function, id, subject string, at time.Time, data any) (queue.Message, error) {
	body, err := json.Marshal(data)
	return queue.Message{ID: id, Header: attributes(t, function, subject, at, "application/json"), Body: body}, err
}

// attributes returns those of a CloudEvent as header fields, without the id.
func attributes(t *perigee.Trigger, function, subject string, at time.Time, mediaType string) http.Header {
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

// changed is the data of an event about a bucket.
type changed struct {
	Bucket string `json:"bucket"`
	state.Change
}

// changes finds what changed in a bucket since the first deploy with the trigger. The note is a mark.
func (r *Runner) changes(ctx context.Context, j job, note string) (list []queue.Message, next string, more bool, err error) {
	t := &j.trigger.Trigger
	q := url.Values{"changes": {""}, "prefix": {t.Prefix}, "after": {note}}
	since, added := r.triggers(j.function).Since(j.trigger)
	if note == "" {
		q.Set("since", strconv.FormatInt(since.UnixMilli(), 10))
	}
	_, body, err := r.ask(ctx, j.function, t.State, http.MethodGet, "", q.Encode(), nil, nil)
	if err != nil {
		return nil, note, false, err
	}
	var page state.Changes
	if err := json.Unmarshal(body, &page); err != nil {
		return nil, note, false, err
	}
	for _, c := range page.Keys {
		if added && c.Modified.UnixMilli() < since.UnixMilli() { // written while the trigger was not deployed
			continue
		}
		m, err := event(t, j.function, c.Key+" "+c.ETag, c.Key, c.Modified, changed{t.State, c})
		if err != nil {
			return nil, note, false, err
		}
		list = append(list, m)
	}
	return list, page.Mark, page.More, nil
}

// deployed is the data of an event about a deploy.
type deployed struct {
	Function string             `json:"function"`
	Revision perigee.RevisionID `json:"revision"`
}

// deploys finds functions whose live revision changed. The note says by which record each was made live. The first one
// has all that are there, but for the function itself: what it asks for begins with its own deploy.
func (r *Runner) deploys(_ context.Context, j job, note string) (list []queue.Message, next string, more bool, err error) {
	told, err := parse(note)
	now := map[string]string{}
	since, added := r.triggers(j.function).Since(j.trigger)
	for _, fn := range r.cfg.View().Desired.ByName() {
		now[fn.Name] = fn.Head.String()
		if err != nil || told[fn.Name] == now[fn.Name] || note == "" && fn.Name != j.function {
			continue
		}
		if added && len(fn.Timeline) > 0 && fn.Timeline[0].At.Before(since) { // deployed while the trigger was not
			continue
		}
		var m queue.Message
		m, err = event(&j.trigger.Trigger, j.function, fn.Name+" "+now[fn.Name], fn.Name, time.Now(), deployed{fn.Name, fn.Live.ID})
		list = append(list, m)
	}
	return finish(list, now, err)
}

// died is the data of an event about a node.
type died struct {
	Node   perigee.NodeID `json:"node"`
	Region perigee.Region `json:"region"`
}

// addedKey is the entry of the node-died cursor that records when the trigger was added. It is not a valid
// node ID.
const addedKey = "/added"

// deaths finds nodes that died. The note says which are dead, until they are seen again, and which start of theirs that
// ended: a home that has just started may know less of them.
func (r *Runner) deaths(_ context.Context, j job, note string) (list []queue.Message, next string, more bool, err error) {
	told, err := parse(note)
	v, now := r.cfg.View(), map[string]string{}
	for id, was := range told {
		if p := v.Observed.Nodes[perigee.NodeID(id)]; p == nil || p.State == perigee.NodeDead {
			now[id] = was
		}
	}
	first := note == ""
	if since, added := r.triggers(j.function).Since(j.trigger); added {
		now[addedKey] = strconv.FormatInt(since.UnixMilli(), 10)
		first = told[addedKey] != now[addedKey]
	}
	for _, p := range v.Observed.ByID() {
		id, last := string(p.ID), fmt.Sprintf("%d.%d", p.Incarnation, p.Seq)
		if err != nil || p.State != perigee.NodeDead || told[id] != "" && (p.Incarnation == 0 || told[id] == last) {
			continue
		}
		now[id] = last
		if !first { // else it was dead before anybody asked
			var m queue.Message
			m, err = event(&j.trigger.Trigger, j.function, id+" "+last, id, time.Now(), died{p.ID, p.Region})
			list = append(list, m)
		}
	}
	return finish(list, now, err)
}

// parse reads a note that finish wrote.
func parse(note string) (told map[string]string, err error) {
	if note == "" {
		return nil, nil
	}
	if err := json.Unmarshal([]byte(note), &told); err != nil {
		return nil, fmt.Errorf("read which events were told: %w", err)
	}
	return told, nil
}

// finish returns what a source does. What is the same looks the same in a note.
func finish(list []queue.Message, now map[string]string, err error) ([]queue.Message, string, bool, error) {
	text, failed := json.Marshal(now)
	return list, string(text), false, errors.Join(err, failed)
}
