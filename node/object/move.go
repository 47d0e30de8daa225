package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
	"github.com/perigee-edge/perigee/storage/replica"
)

const (
	// A move that must lose no work holds new calls for up to yieldForCalls while earlier ones run, and for up to
	// yieldForBackground if only timers or waitUntil are pending.
	yieldForCalls      = 2 * time.Second
	yieldForBackground = 100 * time.Millisecond
	yieldInterval      = 5 * time.Millisecond
)

// Move moves an object from a cell that this node leads to another one. The object runs while most of its data is copied. Then
// its instance finishes, its sockets close with the code 1012, and further calls wait until they can follow it. A move to the same
// cell changes only the placement. If the leader changes meanwhile, the error wraps replica.ErrNotLeader.
func (s *Service) Move(ctx context.Context, from group.Key, ref objectdb.Ref, to uint16, p objectdb.Placement) error {
	return s.move(ctx, from, ref, to, p, locality.Interrupt)
}

func (s *Service) move(ctx context.Context, from group.Key, ref objectdb.Ref, to uint16, p objectdb.Placement, ifBusy locality.IfBusy) error {
	t, err := s.ledTerm(from)
	if err != nil {
		return err
	}
	p = s.locality.PlacementIn(group.Key{Function: from.Function, Cell: to}, p)
	err = s.cfg.Store.Move(ctx, t.group, ref, to, p, func(ctx context.Context) (func(), error) { return t.pause(ctx, ref, ifBusy) })
	if err != nil && !errors.Is(err, replica.ErrNotLeader) && !t.check() { // not every step says that the term has ended
		return fmt.Errorf("%w (%w)", err, cmp.Or(context.Cause(t.leading), errTermEnded))
	}
	return err
}

// pause asks the goroutine of an object to run no instance.
type pause struct {
	stopped chan struct{} // the object closes it when the output of its last instance has left
	resumed chan struct{}
}

var errAlreadyMoving = errors.New("the Durable Object is already moving")

// pause returns once an object has neither an instance nor sockets. Its calls wait in the mailbox until resume is called.
func (t *term) pause(ctx context.Context, ref objectdb.Ref, ifBusy locality.IfBusy) (resume func(), _ error) {
	p := &pause{stopped: make(chan struct{}), resumed: make(chan struct{})}
	o, err := t.requestPause(ref, p)
	if err != nil {
		return nil, err
	}
	resume = sync.OnceFunc(func() {
		o.pause.Store(nil)
		close(p.resumed)
		signal(o.posted)
	})
	signal(o.posted)
	if ifBusy == locality.Stay && !o.yield(p) {
		resume()
		return nil, locality.ErrBusy
	}
	o.requestRestart()
	select {
	case <-p.stopped:
		return resume, nil
	case <-ctx.Done():
		err = context.Cause(ctx)
	case <-t.admitting.Done():
		err = errTermEnded
	}
	resume()
	return nil, err
}

// yield asks the instance of a paused object to go to sleep, and reports whether it has. Otherwise it runs on with its sockets.
func (o *object) yield(p *pause) bool {
	for began, limit := time.Now(), yieldForCalls; time.Since(began) < limit; {
		o.mailbox.Yield()
		select {
		case <-p.stopped:
			o.mailbox.CancelYield() // for the next instance
			return true
		case <-time.After(yieldInterval):
		}
		if o.mailbox.ReportedWork() != mailbox.NoWork {
			limit = yieldForBackground
		}
	}
	return !o.mailbox.CancelYield()
}

func (t *term) requestPause(ref objectdb.Ref, p *pause) (*object, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.admitting.Err() != nil {
		return nil, errTermEnded
	}
	o := t.objectLocked(ref)
	if !o.pause.CompareAndSwap(nil, p) {
		return nil, errAlreadyMoving
	}
	return o, nil
}

// waitOutPause returns when the object may run, or the term ends.
func (o *object) waitOutPause() {
	p := o.pause.Load()
	if p == nil {
		return
	}
	o.closeSockets()
	close(p.stopped)
	select {
	case <-p.resumed:
	case <-o.term.admitting.Done():
		o.pause.Store(nil)
	}
}
