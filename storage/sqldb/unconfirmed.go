package sqldb

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// A write transaction builds on commits that are not replicated yet, at a node that may no longer lead. Waiting for that under
// the write lock would allow one transaction per round trip. The primary therefore answers at once, and the guest's output waits
// instead. Usually the COMMIT or ROLLBACK, which waits after it has released the lock, settles the matter before there is any.
//
// If the reads cannot be confirmed, the guest's next output fails it. The exception is a guest that has read only durable data,
// and has been told that its transaction is lost.

// verifyAfter is when a reading is verified although no output waits for it. A later failover then cannot fail the guest.
const verifyAfter = 500 * time.Millisecond

// outputGate has the unconfirmed readings of a guest. It implements scope.Gate.
type outputGate struct {
	count    atomic.Int32 // of readings
	mu       sync.Mutex   // guards readings
	readings map[*unconfirmedReading]struct{}
}

// unconfirmedReading is the version on which one transaction has begun.
type unconfirmedReading struct {
	pagedb.Reading
	conn  *Conn
	start func() // starts the verification, once
	timer *time.Timer

	decided sync.Once
	done    chan struct{}
	err     error // valid once done is closed
}

// Holds implements scope.Gate.
func (g *outputGate) Holds() bool { return g.count.Load() > 0 }

// Await implements scope.Gate.
func (g *outputGate) Await(ctx context.Context) error { return g.awaitOthers(ctx, 0) }

// awaitOthers waits for the readings outside a history. A commit in that history can only succeed if those within it are durable.
func (g *outputGate) awaitOthers(ctx context.Context, history uint64) error {
	if !g.Holds() {
		return nil
	}
	g.mu.Lock()
	readings := slices.Collect(maps.Keys(g.readings))
	g.mu.Unlock()
	readings = slices.DeleteFunc(readings, func(u *unconfirmedReading) bool { return u.History == history })
	for _, u := range readings {
		u.start()
	}
	for _, u := range readings {
		select {
		case <-u.done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if u.err != nil {
			return fmt.Errorf("the function has read data from database %s that may be lost or outdated, so its output was withheld: %w", u.conn.key.Database, u.err)
		}
	}
	return nil
}

func (g *outputGate) add(c *Conn, r pagedb.Reading) *unconfirmedReading {
	u := &unconfirmedReading{Reading: r, conn: c, done: make(chan struct{})}
	at := c.tenant.pinned()
	u.start = sync.OnceFunc(func() { go func() { g.decide(u, c.verify(r, at)) }() })
	u.timer = time.AfterFunc(verifyAfter, u.start)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.readings == nil {
		g.readings = map[*unconfirmedReading]struct{}{}
	}
	g.readings[u] = struct{}{}
	g.count.Store(int32(len(g.readings)))
	return u
}

// decide answers those who wait for a reading. Unless err is nil, the reading keeps the gate closed.
func (g *outputGate) decide(u *unconfirmedReading, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil {
		delete(g.readings, u)
		g.count.Store(int32(len(g.readings)))
	}
	u.decided.Do(func() {
		u.err = err
		close(u.done)
	})
}

// noteReading updates the guest's gate after a call, before the guest gets the reply. The caller holds the turn.
func (c *Conn) noteReading(r *reply, traits sqlapi.Traits) {
	if c.guest == nil {
		return
	}

	gate := &c.guest.gate
	if u := c.unconfirmed; u != nil {
		toldLost := (r.Reason == sqlapi.TransactionLost || r.Reason == sqlapi.UnknownOutcome) && !isRollback(traits)
		confirmed := r.Settled && !r.Restarted
		lostHarmlessly := toldLost && !u.Pending // the guest has read only durable data
		if confirmed || lostHarmlessly {
			u.timer.Stop()
			gate.decide(u, nil)
		}
		if r.Settled || r.Restarted {
			c.unconfirmed = nil // the gate keeps it if it is still open
		}
	}

	if r.Unconfirmed && c.unconfirmed == nil {
		c.unconfirmed = gate.add(c, r.Reading)
	}
	if r.Reading.History != 0 {
		c.history = r.Reading.History
	}
}

// awaitOtherReadings precedes a call that may commit, because that could store what the guest has read elsewhere. It returns nil
// if the call may be sent.
func (c *Conn) awaitOtherReadings(ctx context.Context, traits sqlapi.Traits) *reply {
	if c.guest == nil {
		return nil
	}
	history := c.history
	if !endsTransaction(traits) { // a script could go on in another history
		history = 0
	}
	err := c.guest.gate.awaitOthers(ctx, history)
	if err == nil {
		return nil
	}
	reason := sqlapi.Unavailable
	if c.inTransaction {
		reason, c.lost = sqlapi.TransactionLost, !endsTransaction(traits)
		c.release()
	}
	return failure(sqlapi.Errorf(sqlapi.CodeAbort, reason, "%v", err))
}

// verify asks the primary to confirm a reading. It does not need the turn.
func (c *Conn) verify(reading pagedb.Reading, at *tenant.Address) error {
	ctx, cancel := context.WithTimeout(group.WithRevision(context.Background(), group.Exempt), guestTimeout)
	defer cancel()
	var err error
	for range maxRefusals {
		var r *reply
		r, err = c.exchange(ctx, &call{callHead: callHead{Verify: &reading, Tenant: at}, request: &sqlapi.Request{}}, []byte("{}"))
		switch {
		case err != nil:
			return err
		case r.Settled:
			return nil
		case r.Refused == "":
			return pagedb.ErrReadingLost
		}
		err = errors.New(r.Refused)
	}
	return err
}

// verify answers a call with Verify.
func (s *Service) verify(ctx context.Context, g *replica.Group, key sqlrun.Key, c *call) (*reply, error) {
	err := s.cfg.Files.Open(g, key.Database, s.fileOptions(c)).ConfirmReading(ctx, *c.Verify)
	if err != nil && !errors.Is(err, pagedb.ErrReadingLost) {
		return nil, err
	}
	return &reply{replyHead: replyHead{Settled: err == nil}}, nil
}
