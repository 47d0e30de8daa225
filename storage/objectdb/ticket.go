package objectdb

import (
	"context"
	"sync"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

// Ticket says when an output of an object may leave the node. A nil Ticket lets it leave at once.
type Ticket struct {
	done chan struct{}
	err  error // valid once done is closed
}

func newTicket() *Ticket { return &Ticket{done: make(chan struct{})} }

func (t *Ticket) finish(err error) *Ticket {
	t.err = err
	close(t.done)
	return t
}

var finished = newTicket().finish(nil)

// Done returns a channel that is closed once Err is final.
func (t *Ticket) Done() <-chan struct{} {
	if t == nil {
		return finished.done
	}
	return t.done
}

func (t *Ticket) isDone() bool {
	select {
	case <-t.Done():
		return true
	default:
		return false
	}
}

// Err returns why the output must be dropped. It is nil until the ticket is done.
func (t *Ticket) Err() error {
	if t == nil || !t.isDone() {
		return nil
	}
	return t.err
}

// Ready reports whether the output may leave now.
func (t *Ticket) Ready() bool { return t == nil || (t.isDone() && t.err == nil) }

// Wait returns nil once the output may leave.
func (t *Ticket) Wait(ctx context.Context) error {
	select {
	case <-t.Done():
		return t.Err()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// gate holds the tickets that the outputs of an instance share.
type gate struct {
	mu      sync.Mutex     // guards the fields below
	pending pagedb.Pending // the commits that the instance has seen
	durable *Ticket        // completes with pending; nil until it is needed
	barrier *Ticket        // the latest of this turn

	open  *Ticket   // completes with the open transaction; nil if that has no writes
	needs assurance // the most that a holder of open requires
}

// assurance is how sure an output must be that this node still leads.
type assurance int

const (
	unchecked assurance = iota
	leased
	proved
)

// Ticket returns the ticket for a response or an outbound call. It completes when all earlier writes are durable, and this
// node has proved that it still leads. The commit of those writes is such a proof. Without writes, a barrier provides it.
func (st *Storage) Ticket() *Ticket { return st.ticket(proved) }

// AcceptTicket is Ticket for accepting a WebSocket, where the primary's lease replaces the barrier.
func (st *Storage) AcceptTicket() *Ticket { return st.ticket(leased) }

// WriteTicket returns a ticket that waits only for the earlier writes. That is enough for a WebSocket message, because a
// deposed primary soon closes its sockets.
func (st *Storage) WriteTicket() *Ticket { return st.ticket(unchecked) }

func (st *Storage) ticket(needs assurance) *Ticket {
	g := &st.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if needs != unchecked {
		if st.term.group.LeadsAlone() {
			needs = unchecked
		}
		_ = st.term.endIfSuperseded() // ends the storage's context too
	}
	switch err := context.Cause(st.ctx); {
	case err != nil:
		return newTicket().finish(err)
	case g.open != nil:
		g.needs = max(g.needs, needs)
		return g.open
	case needs == leased:
		ticket := newTicket()
		go st.complete(ticket, g.pending, leased, nil)
		return ticket
	case needs == proved:
		if g.barrier.isDone() {
			g.barrier = newTicket()
			go st.complete(g.barrier, g.pending, proved, nil)
		}
		return g.barrier
	case g.durable == nil && g.pending != (pagedb.Pending{}):
		g.durable = newTicket()
		go st.complete(g.durable, g.pending, unchecked, nil)
	case g.durable.Ready():
		return nil
	}
	return g.durable
}

// complete finishes a ticket once some commits are durable. alarm is the one that they set, or nil.
func (st *Storage) complete(ticket *Ticket, commits pagedb.Pending, needs assurance, alarm *store.Alarm) {
	t := st.term
	var err error
	if needs != unchecked {
		if needs == proved || !t.group.CheckLease(t.ctx) {
			err = t.group.Barrier(t.ctx)
		}
		if err == nil {
			err = t.endIfSuperseded() // the barrier may have succeeded in a later term
		}
		if err == nil {
			err = t.checkEpoch(st.ref, st.file.Epoch())
		}
	}
	if err == nil {
		err = commits.Wait(t.ctx)
	}
	if err != nil {
		err = st.broken(err)
	} else if alarm != nil {
		t.alarms.expect(alarm.At())
	}
	ticket.finish(err)
}

// committed completes the ticket of the transaction that has just ended, in the background.
func (st *Storage) committed(modified bool, alarm *store.Alarm) {
	g := &st.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open == nil {
		return
	}
	g.pending, g.durable, g.barrier = st.file.Pending(), g.open, nil
	if modified { // the commit is a proof
		g.needs = unchecked
	}
	go st.complete(g.open, g.pending, g.needs, alarm)
	g.open, g.needs = nil, unchecked
}

// depend makes later tickets wait for the commits that a transaction reads.
func (g *gate) depend(commits pagedb.Pending) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if commits != g.pending {
		g.pending, g.durable, g.barrier = commits, nil, nil
	}
}

func (g *gate) expectCommit() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open == nil {
		g.open = newTicket()
	}
}

// endTurn keeps later outputs from sharing a barrier that began before their event arrived.
func (g *gate) endTurn() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.barrier = nil
}

// abandon fails the ticket of the open transaction.
func (g *gate) abandon(cause error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open != nil {
		g.open.finish(cause)
		g.open = nil
	}
}
