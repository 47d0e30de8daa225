package cron

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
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
	bucket func(function, name string) kv.Bucket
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

func (b runStore) runsOf(function string) kv.Bucket { return b.bucket(function, kv.Schedules) }

// listRunKeys returns the keys of a schedule's runs, the latest first.
func (b runStore) listRunKeys(ctx context.Context, function, id string) (keys []string, err error) {
	times := map[string]time.Time{}
	for k, err := range b.runsOf(function).List(ctx, kv.ListOptions{Prefix: id + "/"}) {
		if err != nil {
			return nil, err
		}
		if t, err := time.Parse(time.RFC3339, strings.TrimPrefix(k.Key, id+"/")); err == nil {
			times[k.Key] = t
		}
	}
	keys = slices.Collect(maps.Keys(times))
	slices.SortFunc(keys, func(x, y string) int { return times[y].Compare(times[x]) })
	return keys, nil
}

func (b runStore) read(ctx context.Context, function, key string) (*storedRun, error) {
	value, err := b.runsOf(function).Get(ctx, key)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errNoRunRecord
	} else if err != nil {
		return nil, err
	}
	e := &storedRun{etag: value.ETag}
	return e, json.Unmarshal(value.Data, &e.Run)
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
	etag, err := b.runsOf(function).Put(ctx, e.key(id), bytes.NewReader(body), kv.PutOptions{Type: "application/json", IfETag: &e.etag})
	if errors.Is(err, kv.ErrConflict) {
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
	if err != nil {
		return err
	}
	e.etag = etag
	return nil
}

// forget deletes the record of a run.
func (b runStore) forget(ctx context.Context, function, id string, e *storedRun) error {
	return b.runsOf(function).Delete(ctx, e.key(id))
}

// prune deletes all but the latest maxStoredRuns runs.
func (b runStore) prune(ctx context.Context, function, id string) error {
	keys, err := b.listRunKeys(ctx, function, id)
	if err != nil {
		return err
	}
	for _, key := range keys[min(maxStoredRuns, len(keys)):] {
		if err := b.runsOf(function).Delete(ctx, key); err != nil {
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
