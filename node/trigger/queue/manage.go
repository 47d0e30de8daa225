package queue

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/queueformat"
	"github.com/perigee-edge/perigee/storage/store"
)

// List reads messages to find the oldest one of each queue, within these limits. The counts come from the storage.
const (
	maxMessagesScannedForOldest = 2000
	maxScanTimeForOldest        = 2 * time.Second
)

// List returns the queues of a function, including those of removed triggers that still have messages.
func (r *Runner) List(ctx context.Context, fn *perigee.Function) []admin.QueueStatus {
	triggers := trigger.ForFunction(r.cfg.View(), fn, r.cfg.Rollout)
	byName := map[string]*admin.QueueStatus{}
	of := func(queueName string) *admin.QueueStatus {
		if byName[queueName] == nil {
			byName[queueName] = &admin.QueueStatus{Function: fn.Name, Queue: queueName, Paused: triggers.QueuePause(queueName)}
		}
		return byName[queueName]
	}

	declared := triggers.Declared()
	for _, t := range slices.Backward(declared) { // backward, so that a queue's first trigger wins
		if t.QueueName != "" {
			of(t.QueueName).Path = t.Where()
		}
	}

	observe := func(e *store.Entry, m *queueformat.Message) {
		queueName, _, _ := strings.Cut(e.Key, "/")
		live, dead := queueformat.Live(queueName) // the dead letters of NAME are in the queue NAME.dead
		if byName[live] == nil {
			// No trigger declares this queue, but one whose queue name has changed may still receive its messages.
			if t, ok := r.triggerForMessage(queueID{fn.Name, live}, declared, m); ok {
				of(live).Path = t.Where()
			}
		}

		s := of(live)
		if dead {
			s.Dead++
			return
		}
		s.Waiting++
		if s.Oldest == nil || m.Sent.Before(*s.Oldest) {
			s.Oldest = &m.Sent
		}
	}

	// The scan of a large backlog ends early. The storage's own counts then replace those of the scan.
	counts, err := r.cfg.State.CountMessages(ctx, fn.Name)
	end, read, more := time.Now().Add(maxScanTimeForOldest), 0, false
	if err == nil {
		err = r.scanMessages(ctx, fn.Name, "", func(e *store.Entry, m *queueformat.Message) bool {
			observe(e, m)
			read++
			more = read == maxMessagesScannedForOldest || time.Now().After(end)
			return !more
		})
	}

	// A large backlog in one queue must not hide the others.
	for name := range counts {
		live, dead := queueformat.Live(name)
		s := byName[live]
		unseen := s == nil || (!dead && s.Oldest == nil)
		if more && err == nil && unseen {
			err = r.scanMessages(ctx, fn.Name, queueformat.Prefix(name), func(e *store.Entry, m *queueformat.Message) bool { observe(e, m); return false })
		}
	}

	var out []admin.QueueStatus
	for name, s := range byName {
		if more {
			s.Waiting, s.Dead = counts[name], counts[queueformat.Dead(name)]
		}
		if err != nil {
			s.Trouble = err.Error()
		}
		out = append(out, *s)
	}
	slices.SortFunc(out, func(a, b admin.QueueStatus) int { return strings.Compare(a.Queue, b.Queue) })
	return out
}

// checkQueueExists returns an error if a queue has neither a trigger nor any messages.
func (r *Runner) checkQueueExists(ctx context.Context, function, name string) error {
	name, _ = queueformat.Live(name)
	if slices.ContainsFunc(r.cfg.Triggers(function).Declared(), func(t trigger.Trigger) bool { return t.QueueName == name }) {
		return nil
	}
	for _, name := range []string{name, queueformat.Dead(name)} {
		list, err := r.Peek(ctx, function, name, 1)
		if len(list) > 0 || (err != nil && httpStatusForError(err) != http.StatusBadRequest) { // 400: the function has no queues
			return err
		}
	}
	return httpErrorf(http.StatusNotFound, "%s has no queue %q: `perigee queue ls %[1]s` lists its queues", function, name)
}

// httpStatusForError returns the HTTP status for an error.
func httpStatusForError(err error) int {
	if e := (*kv.MessageError)(nil); errors.As(err, &e) {
		return e.Status
	}
	return http.StatusInternalServerError
}

// scanMessages calls f for each message whose key starts with prefix, in write order, until f returns false.
func (r *Runner) scanMessages(ctx context.Context, function, prefix string, f func(*store.Entry, *queueformat.Message) bool) error {
	for next, more := uint64(1), true; more; {
		var list []*store.Entry
		var err error
		if list, next, more, err = r.cfg.State.Since(ctx, function, prefix, next); err != nil {
			return err
		}
		for _, e := range list {
			m, err := queueformat.Decode(e.Value)
			if err != nil {
				return fmt.Errorf("message %s: %w", e.Key, err)
			}
			if !f(e, m) {
				return nil
			}
		}
	}
	return nil
}

// Peek returns up to limit messages from the start of a queue.
func (r *Runner) Peek(ctx context.Context, function, queueName string, limit int) ([]admin.QueuedMessage, error) {
	out := []admin.QueuedMessage{}
	err := r.scanMessages(ctx, function, queueformat.Prefix(queueName), func(_ *store.Entry, m *queueformat.Message) bool {
		w := admin.QueuedMessage{Message: *m}
		if utf8.Valid(m.Body) {
			text := string(m.Body)
			w.Text = &text
		} else {
			w.Base64 = m.Body
		}
		out = append(out, w)
		return len(out) < limit
	})
	return out, err
}

// Retry moves dead letters back to their queue, resets their attempt counts and returns their number. If ids is
// empty, it moves all of them.
func (r *Runner) Retry(ctx context.Context, function, queueName string, ids []string) (int, error) {
	declared := r.cfg.Triggers(function).Declared()
	return r.rewriteMessages(ctx, function, queueformat.Dead(queueName), ids, func(e *store.Entry, m *queueformat.Message) ([]*store.Entry, error) {
		if _, ok := r.triggerForMessage(queueID{function, queueName}, declared, m); !ok {
			return nil, httpErrorf(http.StatusConflict, "no trigger of %s receives messages from the queue %s: deploy the trigger again, then retry", function, queueName)
		}
		m.Tries, m.Due, m.Sent = 0, time.Time{}, time.Now().UTC()
		value, err := m.Encode()
		return []*store.Entry{{Key: m.Key(queueName), Value: value}, {Key: e.Key, Removed: true}}, err
	})
}

// Purge deletes messages from a queue and returns their number. If ids is empty, it deletes all of them.
func (r *Runner) Purge(ctx context.Context, function, queueName string, ids []string) (int, error) {
	return r.rewriteMessages(ctx, function, queueName, ids, func(e *store.Entry, _ *queueformat.Message) ([]*store.Entry, error) {
		return []*store.Entry{{Key: e.Key, Removed: true, Type: kv.Undelivered}}, nil
	})
}

// rewriteMessages calls f for each selected message and writes the resulting entries in groups.
func (r *Runner) rewriteMessages(ctx context.Context, function, queueName string, ids []string, f func(*store.Entry, *queueformat.Message) ([]*store.Entry, error)) (n int, err error) {
	var list []*store.Entry
	began := time.Now()
	duringScan := func(at time.Time) bool { return at.After(began) && !at.After(time.Now()) } // a timestamp in the future was written before the clock was set back
	failed := r.scanMessages(ctx, function, queueformat.Prefix(queueName), func(e *store.Entry, m *queueformat.Message) bool {
		named := slices.Contains(ids, m.EventID()) || slices.Contains(ids, cmp.Or(m.Header.Get("Ce-Id"), m.ID))
		if (len(ids) > 0 && !named) || duringScan(e.Time) { // skip messages that arrived during the scan
			return true
		}
		var some []*store.Entry
		if some, err = f(e, m); err != nil {
			return false
		}
		n++
		if list = append(list, some...); len(list) >= maxDeliveryResultsPerWrite {
			err = r.cfg.State.Settle(ctx, function, list)
			list = nil
		}
		return err == nil
	})
	if err = errors.Join(failed, err); err == nil && len(list) > 0 {
		err = r.cfg.State.Settle(ctx, function, list)
	}
	return n, err
}

const maxPeekMessages = 1000

// Manage serves /{function}/{line} on the primary of the function's state. GET with ?limit=N lists messages.
// POST with ?do=retry or ?do=purge and any number of id parameters changes them. POST without do sends a
// message.
func (r *Runner) Manage(w http.ResponseWriter, in *http.Request) {
	ctx, function, queueName, q := in.Context(), in.PathValue("function"), in.PathValue("line"), in.URL.Query()
	var out any
	err := r.checkQueueExists(ctx, function, queueName)
	switch do := q.Get("do"); {
	case err != nil:
	case in.Method == http.MethodGet:
		limit, _ := strconv.Atoi(q.Get("limit"))
		out, err = r.Peek(ctx, function, queueName, min(max(limit, 1), maxPeekMessages))
	case do == "retry":
		var n int
		n, err = r.Retry(ctx, function, queueName, q["id"])
		out = admin.QueueChange{Messages: n}
	case do == "purge":
		var n int
		n, err = r.Purge(ctx, function, queueName, q["id"])
		out = admin.QueueChange{Messages: n}
	default:
		copyResponse(w, r.acceptMessages(in, function, queueName, in.Header.Get(trigger.HeaderCallerRegion), nil))
		return
	}
	if err != nil {
		http.Error(w, err.Error(), httpStatusForError(err))
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(out) // the client detects a truncated response
}
