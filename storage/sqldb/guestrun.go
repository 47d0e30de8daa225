package sqldb

import (
	"container/list"
	"context"
	"crypto/sha256"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
)

const (
	// maxGuestConnections is how many connections of a guest are remembered. Only those with a transaction or temporary tables
	// cost the primary anything.
	maxGuestConnections = 1024
)

// guestRun has the connections of one run of a guest: a request, or the whole life of a resident instance.
type guestRun struct {
	scope  *scope.Scope
	gate   outputGate
	writer atomic.Pointer[Conn] // the connection that has most recently kept a write lock, until its transaction ends

	mu          sync.Mutex // guards the fields below
	connections map[connectionKey]*guestConn
	recency     list.List // of connectionKey; the least recently used is first
	closed      bool
}

type connectionKey struct {
	sqlrun.Key
	tenant string
	name   [sha256.Size]byte // a digest, because a name may be long
}

// guestConn is a connection of a guestRun, whose mutex guards the added fields.
type guestConn struct {
	*Conn
	place *list.Element // in recency; nil for the unnamed connection of an ordinary database, which is never forgotten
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
		g := &guestRun{scope: sc, connections: map[connectionKey]*guestConn{}}
		sc.SetGate(&g.gate)
		return g
	}).(*guestRun)
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	key := connectionKey{owner.Key, owner.tenant, sha256.Sum256([]byte(name))}
	c := g.connections[key]
	if c == nil {
		if g.closed || !g.makeRoomLocked() {
			return nil
		}
		c = &guestConn{Conn: t.newConn(ctx, owner, g)}
		if name == "" {
			c.isolate = sc.Isolate
		}
		if name != "" || owner.tenant != "" {
			c.place = g.recency.PushBack(key)
		}
		g.connections[key] = c
	} else if c.place != nil {
		g.recency.MoveToBack(c.place)
	}
	c.calls++
	return c
}

func (t *Transport) newConn(ctx context.Context, owner target, g *guestRun) *Conn {
	return &Conn{
		service: t.service,
		key:     owner.Key,
		maxSize: owner.maxSize,
		tenant:  owner.link(),
		guest:   g,
		admin:   ctx.Value(commandKey{}) != nil && perigee.DepthFrom(ctx) == 0 && owner.Function == t.manifest.Name,
	}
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

func (g *guestRun) noteWriteLock(c *Conn, held bool) {
	if held {
		g.writer.Store(c)
	} else {
		g.writer.CompareAndSwap(c, nil)
	}
}

// hasWriteLock reports whether other writers may be waiting for the guest that runs with ctx.
func hasWriteLock(ctx context.Context) bool {
	sc := scope.From(ctx)
	if sc == nil {
		return false
	}
	g, _ := sc.Resource(guestRunKey{}, nil).(*guestRun)
	return g != nil && g.writer.Load() != nil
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

// prepare completes the head of a call. done charges the guest for the call; its argument is nil if there was no answer.
func (g *guestRun) prepare(ctx context.Context, groups *group.Service, key sqlrun.Key, head *callHead) (done func(*replyHead)) {
	if g == nil {
		return func(*replyHead) {}
	}
	cell := group.Main(key.Function)
	if head.Tenant != nil {
		cell.Cell = head.Tenant.Cell
	}

	began, proof := time.Now(), groups.BeginCellProof(ctx, cell, !head.MayCommit)
	head.Fuel, head.Proof = g.scope.FuelLeft(), proof.Proof
	return func(r *replyHead) {
		if r == nil {
			proof.End(replica.Confirmation{})
			// A runaway statement on another node would otherwise be free.
			if took := min(time.Since(began), guestTimeout); ctx.Err() != nil {
				g.scope.Charge(int64(took.Seconds()*sqlrun.FuelPerSecond), took)
			}
			return
		}
		g.scope.Charge(r.Fuel, r.Computed)
		proof.End(r.Confirmation)
	}
}
