package locality

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

const (
	// prepareTimeout is how long the destination may take to get its cell and the code.
	prepareTimeout = 30 * time.Second
	// A move is canceled after moveTimeout, plus the time for the copy at slowestCopyRate.
	moveTimeout     = time.Minute
	slowestCopyRate = 256 << 10 // bytes per second
	// retryDelay follows a move that was put off. It doubles with each failure.
	retryDelay = 30 * time.Second
)

// move is a decision that waits for its turn.
type move struct {
	Choice
	meter    *Meter
	verdict  *verdict            // nil for a new or a displaced object
	restores *objectdb.Placement // the placement of a displaced object, or nil
	ifBusy   IfBusy
}

var (
	errPutOff    = errors.New("the move is not worth its cost yet")
	errNotLoaded = errors.New("has not loaded the function yet")
)

func (s *Service) runMoves(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case next := <-s.moves:
			began := time.Now()
			err := s.carryOut(ctx, next)
			postponed := errors.Is(err, errPutOff) || errors.Is(err, ErrBusy)
			if err != nil && !postponed && ctx.Err() == nil {
				s.warn(next.meter.cell, err)
			}
			next.meter.endMove(err, time.Since(began))
		}
	}
}

// carryOut returns nil if the object has moved, or has no reason to.
func (s *Service) carryOut(ctx context.Context, next move) error {
	m := next.meter
	if _, ok, err := s.check(next); !ok {
		return err
	}
	to, err := s.prepare(ctx, m.ref, next.Anchor)
	if err != nil {
		return err
	}
	o, ok, err := s.check(next) // an operator may have moved it meanwhile
	if !ok || (to == m.cell && !next.Fixed) {
		return err
	}
	return s.move(ctx, m.meterKey, o.Size, to.Cell, objectdb.Placement{Reason: next.Reason, Fixed: next.Fixed, Series: o.Series}, next.ifBusy)
}

// check reports whether a move still applies. It returns the object with the Series of that move.
func (s *Service) check(next move) (_ objectdb.Ownership, ok bool, _ error) {
	m := next.meter
	o, err := s.cfg.Objects.Owns(m.cell, m.ref)
	m.mu.Lock()
	inUse, sockets, busy := m.users > 0, len(m.sockets), m.isBusyLocked(next, time.Now())
	m.mu.Unlock()
	switch {
	case err != nil, o.Fixed && next.restores == nil, !o.Stored && !inUse: // an empty object is placed anew by its next call
		return o, false, nil
	case busy:
		return o, false, ErrBusy
	case next.restores != nil:
		return o, o.Placement == *next.restores, nil
	case next.verdict == nil:
		return o, o.Time == 0, nil
	}
	o.Series, ok = next.verdict.permits(o, sockets, time.Now())
	if !ok {
		return o, false, errPutOff
	}
	return o, true, nil
}

// prepare returns the cell of an anchor once it can run an object at once.
func (s *Service) prepare(ctx context.Context, ref objectdb.Ref, anchor perigee.NodeID) (group.Key, error) {
	const pollInterval = 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	cell, err := s.cfg.Cells.EnsureCell(ctx, ref.Function, anchor, objectid.ID(ref.ID).Jurisdiction())
	for err == nil && !isReady(s.cfg.View(), cell, anchor) {
		if backoff.Sleep(ctx, pollInterval) {
			continue
		}
		if !hasLoaded(s.cfg.View(), ref.Function, anchor) {
			return cell, fmt.Errorf("%s %w", anchor, errNotLoaded)
		}
		return cell, fmt.Errorf("%s does not lead its cell yet", anchor)
	}
	return cell, err
}

// isReady reports whether a cell is led from its anchor's region, and the anchor has loaded the function.
func isReady(v *perigee.View, cell group.Key, anchor perigee.NodeID) bool {
	return hasLoaded(v, cell.Function, anchor) && RegionOf(v, cell) == v.Observed.Nodes[anchor].Region
}

func (s *Service) move(ctx context.Context, from meterKey, bytes int64, to uint16, p objectdb.Placement, ifBusy IfBusy) error {
	ctx, cancel := context.WithTimeout(ctx, moveTimeout+time.Duration(bytes/slowestCopyRate)*time.Second)
	defer cancel()
	return s.cfg.Objects.Move(ctx, from.cell, from.ref, to, p, ifBusy)
}

func (m *Meter) endMove(err error, took time.Duration) {
	const (
		maxDoublings = 7
		busyFactor   = 50 // an attempt copies the object and holds its calls, which may take 2% of the time
	)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.moving = false
	switch {
	case err == nil:
		m.traffic, m.settled, m.wanted, m.failures = traffic{}, true, "", 0
		m.displaced = nil
	case errors.Is(err, errNotLoaded) && m.isNewLocked(): // settleLocked waits for the load
	case errors.Is(err, errPutOff):
		m.retryAt, m.wanted = time.Now().Add(retryDelay), ""
	case errors.Is(err, ErrBusy):
		m.retryAt = time.Now().Add(max(retryDelay, busyFactor*took))
	default: // each attempt may have closed the object's sockets
		m.retryAt = time.Now().Add(retryDelay<<m.failures + took)
		m.failures = min(m.failures+1, maxDoublings)
	}
}

// warn logs at most one failure a minute, because many objects share the same cause.
func (s *Service) warn(cell group.Key, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.warnedAt) >= time.Minute {
		s.warnedAt = time.Now()
		s.cfg.Logger.Warn("cannot move a Durable Object; retrying later", "function", cell.Function, "cell", cell.Cell, "err", err)
	}
}
