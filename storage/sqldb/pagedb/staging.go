package pagedb

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// The window of parts in flight grows while they are confirmed within targetPartTime, and shrinks otherwise. On a slow link,
	// the function's other writes would have to queue behind a large window.
	initialWindow  = 4
	maxWindow      = 16 // Raft sends no more to a member without an acknowledgement
	targetPartTime = time.Second
	// tripPerPart is the time of a confirmation that justifies one more part, which is enough for 100 MB/s. Further
	// parts would only wait for the disk, and each takes about 6 MiB of memory.
	tripPerPart = 10 * time.Millisecond
)

// staging proposes the parts of a large batch without waiting for each. The store applies a part only directly after its
// predecessor, so one that is refused makes the later ones fail without effect, and they can all be sent again.
type staging struct {
	*database
	inFlight []*stagedPart // oldest first
	window   int
	fastest  time.Duration // the shortest time in which a part was applied; 0 before the first
}

type stagedPart struct {
	op         store.Op
	needsSpace bool
	done       chan struct{}
	// These are valid once done is closed.
	applied bool
	took    time.Duration
}

// add returns once a part has its place in the log, or has failed to get one.
func (s *staging) add(op store.Op, needsSpace bool) error {
	for len(s.inFlight) >= s.window || (len(s.inFlight) > 0 && s.inFlight[0].isDone()) {
		oldest := s.inFlight[0]
		<-oldest.done
		if oldest.applied && (s.fastest == 0 || oldest.took < s.fastest) {
			s.fastest = oldest.took
		}
		if oldest.took < targetPartTime {
			s.window = min(s.window+1, initialWindow+int(s.fastest/tripPerPart), maxWindow)
		} else {
			s.window = max(s.window-1, 1)
		}
		if oldest.applied {
			s.inFlight[0], s.inFlight = nil, s.inFlight[1:]
		} else if err := s.finish(); err != nil {
			return err
		}
	}
	op.Bucket = s.name
	p, queued := &stagedPart{op: op, needsSpace: needsSpace, done: make(chan struct{})}, make(chan struct{})
	s.inFlight = append(s.inFlight, p)
	go func() {
		defer close(p.done)
		ctx := replica.WhenQueued(context.Background(), sync.OnceFunc(func() { close(queued) }))
		c := &store.Command{ID: store.NewRequestID(s.group.Now()), Term: s.term, Ops: []store.Op{op}}
		began := time.Now()
		result, err := s.set.cfg.Write(ctx, s.group, c, needsSpace)
		p.applied, p.took = err == nil && result.Failure == store.Succeeded, time.Since(began)
	}()
	select {
	case <-queued:
	case <-p.done:
	}
	return nil
}

func (p *stagedPart) isDone() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// finish returns once all parts are applied. It repeats the failed ones singly, which also tells why they fail.
func (s *staging) finish() error {
	for _, p := range s.drain() {
		if p.applied {
			continue
		}
		if err := s.send(p.op, p.needsSpace); err != nil {
			return err
		}
	}
	return nil
}

// drain waits for the parts in flight and returns them. None may outlast its batch, or it could join the parts of another.
func (s *staging) drain() []*stagedPart {
	parts := s.inFlight
	s.inFlight = nil
	for _, p := range parts {
		<-p.done
	}
	return parts
}
