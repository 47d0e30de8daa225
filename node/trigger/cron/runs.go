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
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/kv"
)

// maxStoredRuns is the number of runs that are kept for each schedule.
const maxStoredRuns = 20

// runStore records scheduled runs in the function's key-value storage, with one key "<schedule>/<local time>" per run.
type runStore struct {
	doBucketRequest func(function, bucket string, r *http.Request) (*http.Response, error)
}

// storedRun is a run with the ETag of its last read or write. The ETag of a new run is empty.
type storedRun struct {
	schedule.Run
	etag string
}

func (e *storedRun) runOrNil() *schedule.Run {
	if e == nil {
		return nil
	}
	return &e.Run
}

func (e *storedRun) key(scheduleID string) string {
	return scheduleID + "/" + e.Slot.Format(time.RFC3339)
}

var (
	errRunRecordConflict = errors.New("another node has updated the record of this scheduled run")
	errNoRunRecord       = errors.New("the record of this scheduled run no longer exists")
)

func (b runStore) roundTrip(ctx context.Context, function string, r *http.Request) (*http.Response, []byte, error) {
	resp, err := b.doBucketRequest(function, kv.Schedules, r.WithContext(ctx))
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

func newBucketRequest(method, key, query string, body []byte) *http.Request {
	r, _ := http.NewRequest(method, "http://bucket/", bytes.NewReader(body)) // the method and URL are always valid
	r.URL.Path, r.URL.RawQuery = "/"+key, query
	return r
}

// listRunKeys returns the keys of a schedule's runs, the latest first.
func (b runStore) listRunKeys(ctx context.Context, function, id string) (keys []string, err error) {
	times := map[string]time.Time{}
	for from := "1"; from != ""; {
		_, body, err := b.roundTrip(ctx, function, newBucketRequest(http.MethodGet, "", url.Values{"prefix": {id + "/"}, "from": {from}}.Encode(), nil))
		if err != nil {
			return nil, err
		}
		var list kv.List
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

func (b runStore) read(ctx context.Context, function, key string) (*storedRun, error) {
	resp, body, err := b.roundTrip(ctx, function, newBucketRequest(http.MethodGet, key, "", nil))
	if resp != nil && resp.StatusCode == http.StatusNotFound {
		return nil, errNoRunRecord
	} else if err != nil {
		return nil, err
	}
	e := &storedRun{etag: resp.Header.Get("Etag")}
	return e, json.Unmarshal(body, &e.Run)
}

// latestRun returns the most recently started run, or nil.
func (b runStore) latestRun(ctx context.Context, function, id string) (*storedRun, error) {
	keys, err := b.listRunKeys(ctx, function, id)
	if err != nil || len(keys) == 0 {
		return nil, err
	}
	return b.read(ctx, function, keys[0])
}

// write stores a run. It returns errRunRecordConflict if another node has created or changed the record.
func (b runStore) write(ctx context.Context, function, id string, e *storedRun) error {
	body, err := json.Marshal(e.Run)
	if err != nil {
		return err
	}
	r := newBucketRequest(http.MethodPut, e.key(id), "", body)
	r.Header.Set("Content-Type", "application/json")
	if e.etag == "" {
		r.Header.Set("If-None-Match", "*")
	} else {
		r.Header.Set("If-Match", e.etag)
	}
	resp, _, err := b.roundTrip(ctx, function, r)
	if err != nil {
		return err
	}
	if resp.StatusCode == http.StatusPreconditionFailed {
		if e.etag == "" {
			return errRunRecordConflict
		}
		current, err := b.read(ctx, function, e.key(id))
		if errors.Is(err, errNoRunRecord) { // the database was replaced
			return errRunRecordConflict
		} else if err != nil {
			return err
		}
		if current.Node != e.Node || current.Tries != e.Tries || current.etag == e.etag {
			return errRunRecordConflict
		}
		e.etag = current.etag // an earlier write of this node succeeded, but its response was lost
		return b.write(ctx, function, id, e)
	}
	e.etag = resp.Header.Get("Etag")
	return nil
}

// forget deletes the record of a run.
func (b runStore) forget(ctx context.Context, function, id string, e *storedRun) error {
	_, _, err := b.roundTrip(ctx, function, newBucketRequest(http.MethodDelete, e.key(id), "", nil))
	return err
}

// prune deletes all but the latest maxStoredRuns runs.
func (b runStore) prune(ctx context.Context, function, id string) error {
	keys, err := b.listRunKeys(ctx, function, id)
	if err != nil {
		return err
	}
	for _, key := range keys[min(maxStoredRuns, len(keys)):] {
		if _, _, err := b.roundTrip(ctx, function, newBucketRequest(http.MethodDelete, key, "", nil)); err != nil {
			return err
		}
	}
	return nil
}

// maxListedRuns is the maximum number of runs in a Status.
const maxListedRuns = 5

// List returns the schedules of a function.
func (r *Runner) List(ctx context.Context, fn *perigee.Function) (out []admin.ScheduleStatus) {
	triggers := trigger.ForFunction(r.cfg.View(), fn, r.cfg.Rollout)
	declared := triggers.Declared()
	for i, t := range declared {
		if t.Cron == "" || slices.ContainsFunc(declared[:i], t.SameEventSource) {
			continue
		}
		one := admin.ScheduleStatus{Function: fn.Name, Trigger: t.Trigger, Runs: []schedule.Run{}, Paused: triggers.Pause(t)}
		s, err := schedule.Parse(&t.Trigger)
		if err == nil {
			one.ID, one.Next = s.ID, s.Next(time.Now())
			var keys []string
			keys, err = r.runStore.listRunKeys(ctx, fn.Name, s.ID)
			for _, key := range keys[:min(maxListedRuns, len(keys))] {
				e, failed := r.runStore.read(ctx, fn.Name, key)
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
