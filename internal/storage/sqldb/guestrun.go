package sqldb

import (
	"container/list"
	"context"
	"crypto/sha256"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/storage/sqlrun"
	"github.com/perigee-edge/perigee/internal/sys/scope"
)

const (
	// maxGuestConnections is how many connections of a guest are remembered. Only those with a transaction or temporary tables
	// cost the primary anything.
	maxGuestConnections = 1024
	// confirmationLifetime bounds how long a guest's reads rely on one Barrier, in case it has learned of a newer write in a
	// way that its Scope does not see.
	confirmationLifetime = 250 * time.Millisecond
)

// guestRun has the connections of one run of a guest: a request, or the whole life of a resident instance.
type guestRun struct {
	scope   *scope.Scope
	sockets bool
	gate    outputGate

	mu          sync.Mutex // guards the fields below
	connections map[connectionKey]*guestConn
	recency     list.List // of connectionKey; the least recently used is first
	closed      bool
	// confirmed is the leadership of function's group that a call begun at confirmedAt has confirmed.
	confirmed   leadership
	function    string
	confirmedAt time.Time
	inputs      uint64 // of the scope, at confirmedAt
}

type connectionKey struct {
	sqlrun.Key
	name [sha256.Size]byte // a digest, because a name may be long
}

// guestConn is a connection of a guestRun, whose mutex guards the added fields.
type guestConn struct {
	*Conn
	place *list.Element // in recency; nil for the unnamed connection, which is never forgotten
	calls int
}

type guestRunKey struct{}

// connection returns a connection of the guest that runs with ctx, or nil if it may have no more. The caller must
// call leave.
func (t *Transport) connection(ctx context.Context, owner target, name string) *guestConn {
	sc := scope.From(ctx)
	if sc == nil {
		return nil
	}
	g, _ := sc.Resource(guestRunKey{}, func() scope.Resource {
		g := &guestRun{scope: sc, sockets: t.sockets, connections: map[connectionKey]*guestConn{}}
		sc.SetGate(&g.gate)
		return g
	}).(*guestRun)
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	key := connectionKey{owner.Key, sha256.Sum256([]byte(name))}
	c := g.connections[key]
	if c == nil {
		if g.closed || !g.makeRoomLocked() {
			return nil
		}
		admin := ctx.Value(commandKey{}) != nil && perigee.DepthFrom(ctx) == 0 && owner.Function == t.manifest.Name
		c = &guestConn{Conn: &Conn{service: t.service, key: owner.Key, maxSize: owner.maxSize, guest: g, admin: admin}}
		c.snapshots = defaults.SnapshotReads.AppliesTo(t.manifest)
		if name == "" {
			c.isolate = sc.Isolate
		} else {
			c.place = g.recency.PushBack(key)
		}
		g.connections[key] = c
	} else if c.place != nil {
		g.recency.MoveToBack(c.place)
	}
	c.calls++
	return c
}

func (c *guestConn) leave() {
	c.guest.mu.Lock()
	defer c.guest.mu.Unlock()
	c.calls--
}

// makeRoomLocked forgets the least recently used connection if there are too many. The drivers send their pragmas and the state
// of their transaction with each call, so they can go on using its name.
func (g *guestRun) makeRoomLocked() bool {
	if len(g.connections) < maxGuestConnections {
		return true
	}
	for place := g.recency.Front(); place != nil; place = place.Next() {
		key := place.Value.(connectionKey)
		if c := g.connections[key]; c.calls == 0 && !c.hasSession() {
			c.Close()
			delete(g.connections, key)
			g.recency.Remove(place)
			return true
		}
	}
	return false
}

// Close implements scope.Resource. The runtime has ended the guest's calls by then.
func (g *guestRun) Close() {
	g.mu.Lock()
	connections := g.connections
	g.connections, g.closed = nil, true
	g.mu.Unlock()
	for _, c := range connections {
		c.Close()
	}
}

// Invalidate says that the guest that runs with ctx may have learned of a write by another request. Its next read then
// confirms the primary's leadership again.
func Invalidate(ctx context.Context) {
	if sc := scope.From(ctx); sc != nil {
		sc.NoteInput()
	}
}

// prepare completes the head of a call. done charges the guest for the call; its argument is nil if there was no answer.
func (g *guestRun) prepare(ctx context.Context, key sqlrun.Key, head *callHead) (done func(*replyHead)) {
	if g == nil {
		return func(*replyHead) {}
	}
	began, inputs := time.Now(), g.scope.Inputs()
	head.Fuel = g.scope.FuelLeft()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.function == key.Function && !g.sockets && g.inputs == inputs && began.Sub(g.confirmedAt) < confirmationLifetime {
		head.Confirmed = g.confirmed
	}
	return func(r *replyHead) {
		if r == nil {
			// A runaway statement on another node would otherwise be free.
			if took := min(time.Since(began), guestTimeout); ctx.Err() != nil {
				g.scope.Charge(int64(took.Seconds()*sqlrun.FuelPerSecond), took)
			}
			return
		}
		g.scope.Charge(r.Fuel, r.Computed)
		g.mu.Lock()
		defer g.mu.Unlock()
		switch {
		case r.Confirmed != leadership{} && inputs >= g.inputs:
			g.confirmed, g.function, g.confirmedAt, g.inputs = r.Confirmed, key.Function, began, inputs
		case r.Replica || g.function != key.Function:
			g.confirmed = leadership{}
		}
	}
}
