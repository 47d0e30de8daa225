package cron

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/triggerset"
	"github.com/perigee-edge/perigee/schedule"
	"github.com/perigee-edge/perigee/state"
)

// keep is how many runs of a schedule stay noted.
const keep = 20

// book is what is noted of runs, in the state of their functions: a key for each slot, "<schedule>/<local time>".
type book struct {
	state func(function, bucket string, r *http.Request) (*http.Response, error)
}

// entry is a run with the version in which it was read or written; "" = it is new.
type entry struct {
	schedule.Run
	tag string
}

func (e *entry) run() *schedule.Run {
	if e == nil {
		return nil
	}
	return &e.Run
}

var errTaken = errors.New("somebody else has noted something about this run")

func (b book) ask(ctx context.Context, function string, r *http.Request) (*http.Response, []byte, error) {
	resp, err := b.state(function, state.Schedules, r.WithContext(ctx))
	if err != nil {
		return resp, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= 300 && resp.StatusCode != http.StatusPreconditionFailed {
		err = fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(body))
	}
	return resp, body, err
}

func request(method, key, query string, body []byte) *http.Request {
	r, _ := http.NewRequest(method, "http://bucket/", bytes.NewReader(body)) // constants make no error
	r.URL.Path, r.URL.RawQuery = "/"+key, query
	return r
}

// slots returns the keys of a schedule's runs, the latest first.
func (b book) slots(ctx context.Context, function, id string) (keys []string, err error) {
	times := map[string]time.Time{}
	for from := "1"; from != ""; {
		_, body, err := b.ask(ctx, function, request(http.MethodGet, "", url.Values{"prefix": {id + "/"}, "from": {from}}.Encode(), nil))
		if err != nil {
			return nil, err
		}
		var list state.List
		if err := json.Unmarshal(body, &list); err != nil {
			return nil, err
		}
		for _, k := range list.Keys {
			if t, err := time.Parse(time.RFC3339, strings.TrimPrefix(k.Key, id+"/")); err == nil {
				times[k.Key] = t
			}
		}
		from = list.Next
	}
	keys = slices.Collect(maps.Keys(times))
	slices.SortFunc(keys, func(x, y string) int { return times[y].Compare(times[x]) })
	return keys, nil
}

func (b book) read(ctx context.Context, function, key string) (*entry, error) {
	resp, body, err := b.ask(ctx, function, request(http.MethodGet, key, "", nil))
	if err != nil {
		return nil, err
	}
	e := &entry{tag: resp.Header.Get("Etag")}
	return e, json.Unmarshal(body, &e.Run)
}

// last returns the last slot that was begun; nil = none was.
func (b book) last(ctx context.Context, function, id string) (*entry, error) {
	keys, err := b.slots(ctx, function, id)
	if err != nil || len(keys) == 0 {
		return nil, err
	}
	return b.read(ctx, function, keys[0])
}

// write notes a run. With errTaken it has changed since it was read, or is there already if it is new.
func (b book) write(ctx context.Context, function, id string, e *entry) error {
	body, err := json.Marshal(e.Run)
	if err != nil {
		return err
	}
	r := request(http.MethodPut, id+"/"+e.Slot.Format(time.RFC3339), "", body)
	r.Header.Set("Content-Type", "application/json")
	if e.tag == "" {
		r.Header.Set("If-None-Match", "*")
	} else {
		r.Header.Set("If-Match", e.tag)
	}
	resp, _, err := b.ask(ctx, function, r)
	if err != nil {
		return err
	}
	if resp.StatusCode == http.StatusPreconditionFailed {
		if e.tag == "" {
			return errTaken
		}
		is, err := b.read(ctx, function, id+"/"+e.Slot.Format(time.RFC3339))
		if err != nil {
			return err
		}
		if is.Node != e.Node || is.Tries != e.Tries || is.tag == e.tag {
			return errTaken
		}
		e.tag = is.tag // it was this node, whose earlier request had no answer
		return b.write(ctx, function, id, e)
	}
	e.tag = resp.Header.Get("Etag")
	return nil
}

// tidy removes what is noted of runs long ago.
func (b book) tidy(ctx context.Context, function, id string) error {
	keys, err := b.slots(ctx, function, id)
	if err != nil {
		return err
	}
	for _, key := range keys[min(keep, len(keys)):] {
		if _, _, err := b.ask(ctx, function, request(http.MethodDelete, key, "", nil)); err != nil {
			return err
		}
	}
	return nil
}

// Status is a schedule with what is known of it.
type Status struct {
	Function string `json:"function"`
	perigee.Trigger
	ID      string         `json:"id"`
	Next    time.Time      `json:"next"`
	Runs    []schedule.Run `json:"runs"`              // the latest first
	Trouble string         `json:"trouble,omitempty"` // why Runs may lack some; "" = it lacks none
}

// shown is how many runs a Status has.
const shown = 5

// List returns the schedules of a function.
func (r *Runner) List(ctx context.Context, fn *perigee.Function) (out []Status) {
	declared := triggerset.For(r.cfg.View(), fn, r.cfg.Rollout).Declared()
	for i, t := range declared {
		if t.Cron == "" || slices.ContainsFunc(declared[:i], t.SameSource) {
			continue
		}
		one := Status{Function: fn.Name, Trigger: t.Trigger, Runs: []schedule.Run{}}
		s, err := schedule.Parse(&t.Trigger)
		if err == nil {
			one.ID, one.Next = s.ID, s.Next(time.Now())
			var keys []string
			keys, err = r.book.slots(ctx, fn.Name, s.ID)
			for _, key := range keys[:min(shown, len(keys))] {
				e, failed := r.book.read(ctx, fn.Name, key)
				if err = failed; err != nil {
					break
				}
				one.Runs = append(one.Runs, e.Run)
			}
		}
		if err != nil {
			one.Trouble = err.Error()
		}
		out = append(out, one)
	}
	return out
}
