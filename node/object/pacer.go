package object

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// An object does not wait for its commits, so refusing a write means resetting the object. Excess writes are therefore held
// back earlier, as calls. What a call will write is unknown, so it counts as the recent average of its class.

const (
	// minPacedBytes is the average below which calls need no permit. A small transaction touches a page for each index.
	minPacedBytes = 64 << 10
	// maxPacedBytes bounds the average, which the writes of timers and sockets raise without any call.
	maxPacedBytes = 4 << 20
	// averagedCalls is about the number of calls that the average covers.
	averagedCalls = 4
	// maxPermitTime keeps an object that is stuck from blocking the others. It is shorter than their wait for a permit.
	maxPermitTime = 4 * time.Second

	minCallWait = 10 * time.Second
)

// maxCallWait returns how long a call may wait for its object, or 0 for no limit. Most callers have the timeout of the object's
// own function, and the rest of it is left for the call to run.
func maxCallWait(m *perigee.Manifest) time.Duration {
	timeout := time.Duration(m.Limits.Timeout)
	switch {
	case timeout == 0:
		return 0
	case manifest.IsPatient(m): // such callers do not time out, so they can outwait the longest event
		return timeout
	}
	return max(minCallWait, timeout/3*2)
}

// writeAverage is a moving average of the bytes that the objects of a class write per call. It is safe for concurrent use.
type writeAverage struct{ bytes atomic.Int64 }

func (w *writeAverage) addWrite(bytes int64) {
	if w.bytes.Add(bytes/averagedCalls) > maxPacedBytes {
		w.bytes.Store(maxPacedBytes)
	}
}

func (w *writeAverage) addCall() {
	for {
		old := w.bytes.Load()
		if w.bytes.CompareAndSwap(old, old-old/averagedCalls) {
			return
		}
	}
}

// pacer implements mailbox.Pacer for one instance.
type pacer struct {
	term    *term
	writes  *writeAverage
	storage *objectdb.Storage
}

// Paced implements mailbox.Pacer.
func (p pacer) Paced() bool { return p.writes.bytes.Load() >= minPacedBytes }

// Taken implements mailbox.Pacer.
func (p pacer) Taken() { p.writes.addCall() }

// Acquire implements mailbox.Pacer. A permit lasts until the call's writes are durable.
func (p pacer) Acquire() (release func(), err error) {
	t := p.term
	done, err := t.service.cfg.Groups.AdmitObjectCall(t.admitting, t.group.Name(), int(p.writes.bytes.Load()))
	if err != nil && t.admitting.Err() != nil {
		return func() {}, nil // the call is passed on to the next primary
	} else if err != nil {
		return nil, err
	}
	held, cancel := context.WithTimeout(t.leading, maxPermitTime)
	context.AfterFunc(held, done)
	return func() {
		go func() {
			defer cancel()
			_ = p.storage.WriteTicket().Wait(held) // the output gate reports a failure
		}()
	}, nil
}
