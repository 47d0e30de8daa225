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
	"github.com/perigee-edge/perigee/internal/triggerset"
	"github.com/perigee-edge/perigee/queue"
	"github.com/perigee-edge/perigee/state"
	"github.com/perigee-edge/perigee/state/engine"
)

// Status is what waits for a trigger.
type Status struct {
	Function string     `json:"function"`
	Queue    string     `json:"queue"`
	Path     string     `json:"path"` // "" = no trigger takes its messages any more
	Waiting  int        `json:"waiting"`
	Dead     int        `json:"dead"`
	Oldest   *time.Time `json:"oldest,omitempty"`  // when the first of those that wait was sent; nil = none waits
	More     bool       `json:"more,omitempty"`    // there are more than were counted
	Trouble  string     `json:"trouble,omitempty"` // why this is not all; "" = it is
}

// Waiting is a message that waits, or that the function refused to the end.
type Waiting struct {
	queue.Message
	Text   *string `json:"text,omitempty"`   // the body, if it is text
	Base64 []byte  `json:"base64,omitempty"` // the body, if not
}

// countTime is how long List counts.
const countTime = 2 * time.Second

// List returns the queues of a function, those included that its manifest has no more and in which messages wait.
func (r *Runner) List(ctx context.Context, fn *perigee.Function) []Status {
	byLine := map[string]*Status{}
	of := func(line string) *Status {
		if byLine[line] == nil {
			byLine[line] = &Status{Function: fn.Name, Queue: line}
		}
		return byLine[line]
	}
	declared := triggerset.For(r.cfg.View(), fn, r.cfg.Rollout).Declared()
	for _, t := range slices.Backward(declared) {
		if t.QueueName != "" {
			of(t.QueueName).Path = t.Where()
		}
	}
	end, more := time.Now().Add(countTime), false
	err := r.scan(ctx, fn.Name, "", func(e *engine.Entry, m *queue.Message) bool {
		line, _, _ := strings.Cut(e.Key, "/")
		live, dead := queue.Live(line)
		if byLine[live] == nil {
			if t, ok := r.receiver(job{fn.Name, live}, declared, m); ok {
				of(live).Path = t.Where()
			}
		}
		if dead {
			of(live).Dead++
		} else {
			s := of(line)
			if s.Waiting++; s.Oldest == nil || m.Sent.Before(*s.Oldest) {
				s.Oldest = &m.Sent
			}
		}
		more = time.Now().After(end)
		return !more
	})
	var out []Status
	for _, s := range byLine {
		if s.More = more; err != nil {
			s.Trouble = err.Error()
		}
		out = append(out, *s)
	}
	if more {
		r.recount(ctx, out)
	}
	slices.SortFunc(out, func(a, b Status) int { return strings.Compare(a.Queue, b.Queue) })
	return out
}

// recount counts queues by the storage's key index after a scan has timed out, so that a large backlog in one
// queue does not hide the messages of the others. It starts with the queues that seem smallest.
func (r *Runner) recount(ctx context.Context, list []Status) {
	index, ok := r.cfg.State.(interface {
		CountMessages(ctx context.Context, function, prefix string) (int, bool, error)
	})
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, countTime)
	defer cancel()
	slices.SortFunc(list, func(a, b Status) int { return a.Waiting + a.Dead - b.Waiting - b.Dead })
	for i := 0; i < len(list) && ctx.Err() == nil; i++ {
		s := &list[i]
		s.More = false
		for name, count := range map[string]*int{s.Queue: &s.Waiting, queue.Dead(s.Queue): &s.Dead} {
			n, more, err := index.CountMessages(ctx, s.Function, queue.Prefix(name))
			*count, s.More = max(*count, n), s.More || more || err != nil
		}
	}
}

// checkExists returns an error if a queue has neither a trigger nor any messages.
func (r *Runner) checkExists(ctx context.Context, function, name string) error {
	name, _ = queue.Live(name)
	if slices.ContainsFunc(r.triggers(function).Declared(), func(t triggerset.Trigger) bool { return t.QueueName == name }) {
		return nil
	}
	for _, name := range []string{name, queue.Dead(name)} {
		list, err := r.Peek(ctx, function, name, 1)
		if len(list) > 0 || err != nil && statusOf(err) != http.StatusBadRequest { // 400: the function has no queues
			return err
		}
	}
	return &state.MessageError{Status: http.StatusNotFound, Text: fmt.Sprintf("%s has no queue %q: `perigee queue ls %[1]s` lists its queues", function, name)}
}

// statusOf returns the HTTP status for an error.
func statusOf(err error) int {
	if e := (*state.MessageError)(nil); errors.As(err, &e) {
		return e.Status
	}
	return http.StatusInternalServerError
}

// scan calls f with the messages whose keys have a prefix, in the order in which they were written, until it returns false.
func (r *Runner) scan(ctx context.Context, function, prefix string, f func(*engine.Entry, *queue.Message) bool) error {
	for next, more := uint64(1), true; more; {
		var list []*engine.Entry
		var err error
		if list, next, more, err = r.cfg.State.Since(ctx, function, prefix, next); err != nil {
			return err
		}
		for _, e := range list {
			m, err := queue.Decode(e.Value)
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

// Peek returns the first messages in a line, at most limit.
func (r *Runner) Peek(ctx context.Context, function, line string, limit int) ([]Waiting, error) {
	out := []Waiting{}
	err := r.scan(ctx, function, queue.Prefix(line), func(_ *engine.Entry, m *queue.Message) bool {
		w := Waiting{Message: *m}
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

// Retry has dead messages of a line wait again, as new ones, and returns how many: those with the ids, or all if there are
// none.
func (r *Runner) Retry(ctx context.Context, function, line string, ids []string) (int, error) {
	declared := r.triggers(function).Declared()
	return r.change(ctx, function, queue.Dead(line), ids, func(e *engine.Entry, m *queue.Message) ([]*engine.Entry, error) {
		if _, ok := r.receiver(job{function, line}, declared, m); !ok {
			return nil, &state.MessageError{Status: http.StatusConflict, Text: fmt.Sprintf("no trigger of %s receives messages from the queue %s: deploy the trigger again, then retry", function, line)}
		}
		m.Tries, m.Due, m.Sent = 0, time.Time{}, time.Now().UTC()
		value, err := m.Encode()
		return []*engine.Entry{{Key: m.Key(line), Value: value}, {Key: e.Key, Removed: true}}, err
	})
}

// Purge removes messages of a line, and returns how many: those with the ids, or all if there are none.
func (r *Runner) Purge(ctx context.Context, function, line string, ids []string) (int, error) {
	return r.change(ctx, function, line, ids, func(e *engine.Entry, _ *queue.Message) ([]*engine.Entry, error) {
		return []*engine.Entry{{Key: e.Key, Removed: true, Type: state.Undelivered}}, nil
	})
}

// change writes what f makes of messages, some at a time.
func (r *Runner) change(ctx context.Context, function, line string, ids []string, f func(*engine.Entry, *queue.Message) ([]*engine.Entry, error)) (n int, err error) {
	var list []*engine.Entry
	began := time.Now()
	meanwhile := func(at time.Time) bool { return at.After(began) && !at.After(time.Now()) } // later ones are from before the clock was set back
	failed := r.scan(ctx, function, queue.Prefix(line), func(e *engine.Entry, m *queue.Message) bool {
		named := slices.Contains(ids, m.EventID()) || slices.Contains(ids, cmp.Or(m.Header.Get("Ce-Id"), m.ID))
		if len(ids) > 0 && !named || meanwhile(e.Time) { // those that come meanwhile are others
			return true
		}
		var some []*engine.Entry
		if some, err = f(e, m); err != nil {
			return false
		}
		n++
		if list = append(list, some...); len(list) >= maxGroup {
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

// Changed is what Manage answers to a change.
type Changed struct {
	Messages int `json:"messages"`
}

const maxPeek = 1000

// Manage answers GET /…/{function}/{line}?limit=N with its messages, and POST …?do=retry or purge, each with any number
// of &id=I, with how many were changed. POST without do= sends a message to the queue. It is asked at the home of the
// function's state.
func (r *Runner) Manage(w http.ResponseWriter, in *http.Request) {
	ctx, function, line, q := in.Context(), in.PathValue("function"), in.PathValue("line"), in.URL.Query()
	var out any
	err := r.checkExists(ctx, function, line)
	switch do := q.Get("do"); {
	case err != nil:
	case in.Method == http.MethodGet:
		limit, _ := strconv.Atoi(q.Get("limit"))
		out, err = r.Peek(ctx, function, line, min(max(limit, 1), maxPeek))
	case do == "retry":
		var n int
		n, err = r.Retry(ctx, function, line, q["id"])
		out = Changed{n}
	case do == "purge":
		var n int
		n, err = r.Purge(ctx, function, line, q["id"])
		out = Changed{n}
	default:
		copyTo(w, r.accept(in, function, line, in.Header.Get(triggerset.HeaderCaller), nil))
		return
	}
	if err != nil {
		http.Error(w, err.Error(), statusOf(err))
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(out) // whoever asked notices
}
