package pagedb

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A small batch is proposed while its predecessors are in flight, so that it does not wait for their round trip as well as its
// own. The store applies it only to the version that its predecessor makes. If it is refused, flush proposes it again in turn.

const (
	// Commits beyond maxBatchesInFlight share one batch, so the cost of the commands does not grow with the load.
	maxBatchesInFlight = 3
	// earlyDelay is how long a batch must be in flight before another one follows. Nearby voters answer sooner.
	earlyDelay = 4 * time.Millisecond
)

// earlyAttempt is the proposal of a batch before its turn.
type earlyAttempt struct {
	done chan struct{}
	err  error // valid once done is closed
}

// mayBeApplied waits for the attempt, which may be nil. It returns false if the attempt has certainly had no effect.
func (a *earlyAttempt) mayBeApplied() bool {
	if a == nil {
		return false
	}
	<-a.done
	return a.err == nil || errors.Is(a.err, errInLog)
}

// notingQueued returns the context for a batch's only command, which lets the next batch follow it.
func (d *database) notingQueued(b *batch) context.Context {
	return replica.WhenQueued(context.Background(), func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		b.queuedAt = time.Now()
		d.scheduleEarlyLocked()
	})
}

// scheduleEarlyLocked arranges for the batch that still takes commits to be proposed, if it may follow its predecessor.
func (d *database) scheduleEarlyLocked() {
	n := len(d.batches)
	if n < 2 || n > maxBatchesInFlight {
		return
	}
	if b, queuedAt := d.batches[n-1], d.batches[n-2].queuedAt; !b.scheduled && !queuedAt.IsZero() {
		b.scheduled = true
		time.AfterFunc(earlyDelay-time.Since(queuedAt), func() { d.proposeEarly(b) })
	}
}

func (d *database) proposeEarly(b *batch) {
	p := d.sealEarly(b)
	if p == nil {
		return
	}
	defer close(b.early.done)
	var diff store.Diff
	b.early.err = d.group.View(func(tx *store.Tx) (err error) {
		diff, err = p.compare(tx, databaseIn(tx, d.name))
		return err
	})
	p.earlier.release()
	if b.early.err == nil {
		d.set.overwrites.add(d.group, len(diff))
		b.early.err = d.sendOnce(d.notingQueued(b), p.operation(diff, 0), false)
	}
}

// sealEarly returns nil if a batch has had its turn, or must wait for it. The caller releases parts.earlier.
func (d *database) sealEarly(b *batch) *parts {
	d.mu.Lock()
	defer d.mu.Unlock()
	if b.sealed || d.failing {
		return nil
	}
	inFlight := d.batches[:len(d.batches)-1]
	pages := inFlight[len(inFlight)-1].pages
	if pages == 0 || b.layers.hideStored() { // it may need PageChange.Reset, which applies to any version
		return nil
	}
	p := &parts{database: d, batch: b, remaining: b.layers.touched(pages)}
	if len(p.remaining) > store.MaxDiffPages {
		return nil
	}
	for _, earlier := range inFlight {
		p.earlier = append(p.earlier, earlier.layers...)
	}
	for _, l := range p.earlier {
		l.users.Add(1)
	}
	b.sealed, b.early = true, &earlyAttempt{done: make(chan struct{})}
	return p
}

// drainEarly waits for the attempts that follow a failed batch, and prevents further ones. It must precede the replacement of the
// database, whose next commit makes a version with the same number and other pages.
func (d *database) drainEarly() {
	d.mu.Lock()
	d.failing = true
	batches := d.batches
	d.mu.Unlock()
	for _, b := range batches {
		if b.early != nil {
			<-b.early.done
		}
	}
}
