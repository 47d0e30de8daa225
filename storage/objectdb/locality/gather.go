package locality

import (
	"context"
	"iter"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// The reasons for which a function's objects belong at its primary. Only the first applies to fixed objects.
const (
	reasonSwitchedOff = "the function keeps its objects at the primary"
	reasonPinned      = "an operator has chosen the primary"
)

const (
	// regatherInterval is how often a cell is searched again after nothing had to leave it.
	regatherInterval = 5 * time.Minute
	// maxGatherFailures ends a pass whose destination takes no objects.
	maxGatherFailures = 16
)

// gathering is the task of sending a cell's objects to the directory of its jurisdiction, which is usually cell 0.
type gathering struct {
	cell   group.Key
	to     uint16
	reason string
}

func (s *Service) runGathering(ctx context.Context) {
	var dueAt map[gathering]time.Time
	for backoff.Sleep(ctx, roundInterval) {
		next := map[gathering]time.Time{}
		for _, g := range s.gatherings(s.cfg.View()) {
			next[g] = dueAt[g]
			if time.Now().After(next[g]) {
				delay := s.gather(ctx, g)
				next[g] = time.Now().Add(delay)
			}
		}
		dueAt = next
	}
}

// gatherings returns the tasks for the cells that this node leads.
func (s *Service) gatherings(v *perigee.View) (list []gathering) {
	for function := range v.Desired.Functions {
		reason := s.reasonToGather(v, function)
		if reason == "" {
			continue
		}
		for _, c := range group.Cells(v, function) {
			to, ok := group.Directory(v, function, c.Key.Jurisdiction())
			if ok && to != c.Key.Cell && c.Leader == s.cfg.Self.ID {
				list = append(list, gathering{c.Key, to, reason})
			}
		}
	}
	return list
}

// reasonToGather returns "" if the objects stay. A revision's setting applies once its rollout has succeeded.
func (s *Service) reasonToGather(v *perigee.View, function string) string {
	fn := v.Desired.Functions[function]
	if fn == nil || !fn.Live.Manifest.UsesCells() || !group.HasCells(v, function) {
		return ""
	}
	fallback := s.cfg.Groups.Fallback(v, fn)
	switch {
	case !fn.Live.Manifest.PlacesObjects() && (fallback == nil || !fallback.PlacesObjects()):
		return reasonSwitchedOff
	case reported(v, function)&perigee.ObjectsPinned != 0:
		return reasonPinned
	}
	return ""
}

// gather makes one pass over a cell, and returns the time until the next.
func (s *Service) gather(ctx context.Context, g gathering) time.Duration {
	var moves errgroup.Group
	var failures atomic.Int32
	moves.SetLimit(concurrentMoves)
	delay := regatherInterval
	for ref := range s.objectsOf(g.cell) {
		if ctx.Err() != nil || failures.Load() >= maxGatherFailures || s.reasonToGather(s.cfg.View(), ref.Function) != g.reason {
			break
		}
		o, err := s.cfg.Objects.Owns(g.cell, ref)
		if o.Fixed && g.reason == reasonPinned {
			continue
		}
		delay = retryDelay
		if err != nil {
			continue
		}
		moves.Go(func() error {
			err := s.move(ctx, meterKey{g.cell, ref}, o.Size, g.to, objectdb.Placement{Reason: g.reason}, Interrupt)
			if err != nil {
				failures.Add(1)
			}
			return err
		})
	}
	if err := moves.Wait(); err != nil && ctx.Err() == nil {
		s.warn(g.cell, err)
	}
	return delay
}

// objectsOf yields a cell's objects that are in use, which may have no data, and then the stored ones.
func (s *Service) objectsOf(cell group.Key) iter.Seq[objectdb.Ref] {
	inUse := map[objectdb.Ref]bool{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, m := range s.meters {
		if key.cell == cell && m.users > 0 {
			inUse[key.ref] = true
		}
	}
	return func(yield func(objectdb.Ref) bool) {
		for ref := range inUse {
			if !yield(ref) {
				return
			}
		}
		for ref := range s.cfg.Objects.Stored(cell) {
			if !inUse[ref] && !yield(ref) {
				return
			}
		}
	}
}
