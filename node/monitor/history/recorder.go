package history

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// expiryRecordingPeriod is how long after its expiry a preview is added to the history. Ended previews stay in the View,
// and the journal ignores repeats.
const expiryRecordingPeriod = 24 * time.Hour

// Recorder adds the changes that have no signed record to a journal.
type Recorder struct {
	Journal        *Journal
	Self           perigee.NodeID
	Plan           func(*perigee.View, *perigee.Function) placement.Plan
	SplitOf        func(*perigee.View, *perigee.Function) *placement.Split
	PreviewExpired func(function string) bool
}

// RecordAutomatic adds what nodes have decided by themselves to the history.
func (rec *Recorder) RecordAutomatic(v *perigee.View) {
	rec.recordExpiredPreviews(v)
	rec.recordFailedRollouts(v)
	rec.recordSplitRollbacks(v)
}

// recordExpiredPreviews adds the expiry of previews to the history. It has no signed record, so each node derives the same
// ID from the name and the deadline.
func (rec *Recorder) recordExpiredPreviews(v *perigee.View) {
	for name, at := range v.Desired.EndedPreviews {
		if time.Since(at) < expiryRecordingPeriod && rec.PreviewExpired(name) {
			rec.Journal.Add(admin.Change{
				ID:       digest.Sum(fmt.Appendf(nil, "preview expiry\x00%s\x00%d", name, at.UnixNano())),
				Time:     at,
				Action:   admin.ActionRemove,
				Function: name,
				Detail:   "the preview expired",
			})
		}
	}
}

// recordFailedRollouts adds the stopped rollouts to the history. It does not use the cached rollouts, which may lag behind
// the last View before the next deploy.
func (rec *Recorder) recordFailedRollouts(v *perigee.View) {
	failed := map[perigee.RevisionID]bool{}
	for _, p := range v.Observed.Nodes {
		for id, canary := range p.Canaries {
			if canary == perigee.CanaryFailed {
				failed[id] = true
			}
		}
	}
	if len(failed) == 0 {
		return
	}
	rollouts := sync.OnceValue(func() *placement.Rollouts { return placement.NewRollouts(v) })
	for _, fn := range v.Desired.Functions {
		if !failed[fn.Live.ID] {
			continue
		}
		if r := rollouts().Of(fn, rec.Plan(v, fn), ""); r != nil && r.Stage == placement.StageStopped {
			rec.Journal.Add(admin.Change{
				ID:       digest.Sum(fmt.Appendf(nil, "failed rollout\x00%s\x00%s\x00%d", fn.Name, r.Live, fn.Live.Created.UnixNano())),
				Time:     time.Now().UTC(),
				Action:   admin.ActionRolloutFailed,
				Function: fn.Name,
				Revision: r.Before,
				Target:   string(r.Live),
				Detail:   Printable(strings.TrimPrefix(r.Text(), "stopped: ")),
			})
		}
	}
}

// recordSplitRollbacks adds the automatic rollbacks of traffic splits to the history. They have no signed record, so
// each node derives the same ID from the candidate's record.
func (rec *Recorder) recordSplitRollbacks(v *perigee.View) {
	for _, fn := range v.Desired.Functions {
		split := rec.SplitOf(v, fn)
		if split == nil || split.State != placement.SplitRolledBack {
			continue
		}
		at := time.Now().UTC()
		if latest := split.RolledBackAt.Add(time.Second); !split.RolledBackAt.IsZero() && latest.Before(at) {
			at = latest // RolledBackAt is rounded down, and would sort before the changes of the same second
		}
		rec.Journal.Add(admin.Change{
			ID:       digest.Sum(append([]byte("split rollback\x00"), fn.Split.Record[:]...)),
			Time:     at,
			Action:   admin.ActionRollback,
			Function: fn.Name,
			Revision: split.Live,
			Detail:   Printable(fmt.Sprintf("candidate %s failed: %s", split.Candidate, split.Reason)),
		})
	}
}

// RecordCommand adds the start of a command to the history, and its end if it has ended. The reason for a failure is left
// out, because it may quote the program, and every node stores the history.
func (rec *Recorder) RecordCommand(c command.Info) {
	add := func(action admin.Action, at time.Time, detail string) {
		rec.Journal.Add(admin.Change{
			ID:       digest.Sum(fmt.Appendf(nil, "%s\x00%s\x00%s\x00%d", action, c.Function, c.Handle(), c.Started.UnixNano())),
			Time:     at,
			Action:   action,
			Key:      c.Key,
			Function: c.Function,
			Revision: c.Revision,
			Target:   c.Handle(),
			Detail:   Printable(detail),
		})
	}
	if c.Release {
		c.Summary = "release: " + c.Summary
	}
	add(admin.ActionCommandStart, c.Started, c.Summary)
	if c.Error != "" {
		add(admin.ActionCommandEnd, c.Ended, "it did not finish")
	} else if !c.Ended.IsZero() {
		add(admin.ActionCommandEnd, c.Ended, fmt.Sprintf("exit status %d", c.Exit))
	}
}

// RecordStateCommand adds a command that has no signed record to the history.
// The key "" is the admin socket.
func (rec *Recorder) RecordStateCommand(key perigee.KeyID, c admin.Change) {
	c.Time, c.Key = time.Now().UTC(), cmp.Or(key, perigee.KeyID("socket:"+rec.Self))
	c.ID = digest.Sum(fmt.Appendf(nil, "state command\x00%s\x00%s\x00%d", rec.Self, c.Function, c.Time.UnixNano()))
	rec.Journal.Add(c)
}

// RecordStateMove adds the automatic move that has made this node a primary to the history. The ID is the same after a
// restart.
func (rec *Recorder) RecordStateMove(function string, at time.Time, reason string) {
	rec.Journal.Add(admin.Change{
		ID:       digest.Sum(fmt.Appendf(nil, "state move\x00%s\x00%d", function, at.UnixMilli())),
		Time:     at,
		Action:   admin.ActionStateMove,
		Function: function,
		Target:   string(rec.Self),
		Detail:   Printable(reason),
	})
}
