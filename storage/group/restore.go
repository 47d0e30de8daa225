package group

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Data is replicated by Raft and the live revision by gossip, so no single write can restore both. Restored data therefore names
// its revision in store.Restore, and is on hold until that revision alone is live and the further cells have arrived. Meanwhile
// it gets no upkeep, triggers or alarms, and only the calls of that revision's own deploy. Each primary then commits the end
// of the hold, so that later deploys work as usual.
//
// A request of the replaced revision can outlast all this. Its calls are refused as long as the restored revision is live.

// newRestore returns the settings that reserve data for the revision of ctx, and record the time.
func (s *Service) newRestore(ctx context.Context, key Key) store.Restore {
	r := s.newHold(ctx, key)
	r.At = time.Now().UnixMilli()
	return r
}

// newHold returns zero if the data needs no hold.
func (s *Service) newHold(ctx context.Context, key Key) store.Restore {
	v, id := s.cfg.View(), revisionOf(ctx)
	fn := v.Desired.Functions[key.Function]
	switch {
	case id == "" || fn == nil:
		return store.Restore{}
	case id == AnyRevision:
		return store.Restore{Pending: true}
	}
	running := append([]*perigee.Revision{fn.Live}, fn.Kept...)
	if fn.Split != nil {
		running = append(running, fn.Split.Candidate)
	}
	var fenced []string
	serving, fallback := fn.Live.ID, s.Fallback(v, fn)
	for _, rev := range running {
		if &rev.Manifest == fallback {
			serving = rev.ID
		}
		if rev.OriginalID() != id {
			fenced = append(fenced, string(rev.OriginalID()))
		}
	}
	return store.Restore{Pending: true, Revision: id, Replaced: serving, Fenced: strings.Join(fenced, " ")}
}

// Reserve marks a staged database as restored, and puts it on hold for the revision of ctx if that names one.
func (s *Service) Reserve(ctx context.Context, key Key, db *store.DB) error {
	id := revisionOf(ctx)
	return db.Update(store.NoSync, func(tx *store.Tx) error {
		saved := tx.Settings().Restore
		if id == "" {
			saved.At = time.Now().UnixMilli()
			tx.SetRestore(saved)
			return nil
		}

		heldForAnother := saved.Pending && saved.Revision != "" && saved.Revision != id
		if heldForAnother && id != AnyRevision {
			return fmt.Errorf("the backup is from an unfinished restore of %s, so its data belongs with revision %s instead of %s: choose another time, or add --data-only", key.Function, saved.Revision, id)
		}
		tx.SetRestore(s.newRestore(ctx, key))
		return nil
	})
}

// OnHold reports whether a replica has the data of a restore that has not taken effect. Removing the function ends that.
func (s *Service) OnHold(v *perigee.View, g *replica.Group) bool {
	r := g.Status().Settings.Restore
	if !r.Pending {
		return false
	}
	fn := v.Desired.Functions[KeyOf(g).Function]
	if fn == nil {
		return false
	}
	runsAlone := fn.Live.OriginalID() == r.Revision && fn.Split == nil && s.Fallback(v, fn) == nil
	return (r.Revision != "" && !runsAlone) || lacksCells(v, g)
}

// lacksCells ignores the cells with a jurisdiction, which may have to be restored from another place.
func lacksCells(v *perigee.View, g *replica.Group) bool {
	return slices.ContainsFunc(g.Status().Settings.Cells.Ready(), func(c perigee.Cell) bool {
		claims := Key{KeyOf(g).Function, c.Number}.allClaims(v)
		return c.Jurisdiction() == 0 && (len(claims) == 0 || IDOf(claims[0]) < c.Group)
	})
}

// checkRestore returns an error if a restore keeps a call away from a replica. Most calls are repeated, because this node's
// View may be about to change.
func (s *Service) checkRestore(v *perigee.View, g *replica.Group, c *Call) error {
	status := g.Status()
	if status.Settings.Number == 0 && status.Fault == nil && !status.IsLeader { // it has not read its settings yet
		return RetryLater("%s is opening the state of %s", s.cfg.Self.ID, c.Key())
	}
	r := status.Settings.Restore
	if r == (store.Restore{}) {
		return nil
	}
	const unfinished = "a restore of %s has not finished: if this lasts, see `perigee status`"
	switch caller := revisionOf(c.Request.Context()); {
	case caller == Exempt:
	case !s.OnHold(v, g):
		if isFenced(v.Desired.Functions[c.Function], r, caller) {
			return RetryLater("%v", errFenced(c.Function, caller))
		}
	case slices.Contains(strings.Fields(r.Fenced), string(caller)):
		return Errorf(http.StatusServiceUnavailable, unfinished, c.Function)
	case caller == "" || caller != r.Revision || lacksCells(v, g):
		return RetryLater(unfinished, c.Function)
	}
	return nil
}

// isFenced reports whether a restore has replaced a revision that has not been put back into service. fn may be nil.
func isFenced(fn *perigee.Function, r store.Restore, id perigee.RevisionID) bool {
	if id == r.Revision || fn == nil {
		return false
	}

	restoredIsLive := fn.Live.OriginalID() == r.Revision && fn.Rollout == placement.RolloutAll
	return restoredIsLive && !isCurrent(fn, id) && slices.Contains(strings.Fields(r.Fenced), string(id))
}

func isCurrent(fn *perigee.Function, id perigee.RevisionID) bool {
	return fn.Live.OriginalID() == id || (fn.Split != nil && fn.Split.Candidate.OriginalID() == id)
}

func errFenced(function string, id perigee.RevisionID) error {
	return Errorf(http.StatusGone, "revision %s may no longer use the data of %s, because a restore has replaced both", id, function)
}

// CheckFence returns an error if a restore has replaced a revision. It is for calls that share a connection, and so cannot name
// their sender. Only a revision that was replaced without a staged rollout has to ask the primary.
func (s *Service) CheckFence(ctx context.Context, rev *perigee.Revision) error {
	v, key, id := s.cfg.View(), Main(rev.Manifest.Name), rev.OriginalID()
	fn := v.Desired.Functions[key.Function]
	if fn == nil || fn.Rollout != placement.RolloutAll || isCurrent(fn, id) {
		return nil
	}
	_, err := s.FetchCell(ctx, key, fmt.Sprintf("/state/fence/%s/%s", key, id), nil, func() ([]byte, error) { return nil, s.checkFenceHere(key, id) })
	if e, ok := errors.AsType[*StatusError](err); ok && e.Status == http.StatusGone {
		return err
	}
	return nil // objects in further cells must work without the primary
}

func (s *Service) serveFence(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	return Respond(r, http.StatusNoContent, http.Header{}, nil), s.checkFenceHere(KeyIn(r), perigee.RevisionID(r.PathValue("revision")))
}

func (s *Service) checkFenceHere(key Key, id perigee.RevisionID) error {
	if err := s.EnsureOpen(key); err != nil {
		return err
	}

	v := s.cfg.View()
	if g := s.CellReplica(v, key); g != nil && (s.OnHold(v, g) || isFenced(v.Desired.Functions[key.Function], g.Status().Settings.Restore, id)) {
		return errFenced(key.Function, id)
	}
	return nil
}

// finishRestore commits the end of a hold in the background.
func (s *Service) finishRestore(g *replica.Group) {
	s.jobs.start("finish restore", g.Name(), func(ctx context.Context) {
		_ = Propose(ctx, g, store.FinishRestoreOp()) // the replica reports its own faults, and the next pass tries again
	})
}
