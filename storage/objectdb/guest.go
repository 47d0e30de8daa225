package objectdb

import (
	"context"
	"errors"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
)

// Caller is the instance on whose behalf a Storage works.
type Caller interface {
	// Charge takes fuel from the instance. It panics if the instance has reached a limit.
	Charge(fuel int)
	// Await runs a function that blocks without using the CPU.
	Await(wait func())
}

// OnBehalfOf runs an operation on the storage, and charges its work to c. It does not return if the instance is out of fuel
// or time.
func (st *Storage) OnBehalfOf(c Caller, operation func()) {
	st.guest.call = c
	defer func() { st.guest.call = nil }()

	operation()
	st.guest.settle()
}

// LeaseBuffers returns a context in which the results of List and Exec count against the node's buffers until release is called.
func (st *Storage) LeaseBuffers(ctx context.Context) (_ context.Context, release func()) {
	groups := st.term.service.groups
	if groups == nil {
		return ctx, func() {}
	}

	ctx, lease := groups.Buffers().Begin(ctx, buffers.Caller{Function: st.ref.Function})
	return ctx, lease.Release
}

// guest charges the work of a Storage to its instance. The runtime shares the CPU whenever fuel is charged, so a long
// statement pays as it goes. guest implements sqlrun.Guest.
type guest struct {
	call Caller // nil outside OnBehalfOf
	owed int64  // fuel that is not charged yet
	paid int64  // fuel of SQLite's current call that is
	// unwinding is the panic with which the runtime has ended the instance. It must not pass through SQLite.
	unwinding any
}

var errInstanceEnded = errors.New("the instance has reached a limit")

func (g *guest) Yield(fuel int64) (err error) {
	if g.call == nil {
		return nil
	}
	defer func() {
		if p := recover(); p != nil {
			g.unwinding, err = p, errInstanceEnded
		}
	}()
	more := fuel - g.paid
	g.paid = fuel
	g.call.Charge(int(more))
	return nil
}

func (g *guest) Await(wait func()) {
	if g.call == nil {
		wait()
		return
	}
	g.call.Await(wait)
}

// settle ends an operation. It does not return if the instance is out of fuel or time.
func (g *guest) settle() {
	if g.unwinding != nil {
		panic(g.unwinding)
	}
	owed := g.owed
	g.owed = 0
	g.call.Charge(int(owed))
}
