package objectdb

import (
	"errors"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// guest charges the work of a Storage to its instance. The runtime shares the CPU whenever fuel is charged, so a long
// statement pays as it goes. guest implements sqlrun.Guest.
type guest struct {
	call *hostcall.Call // nil outside a host operation
	owed int64          // fuel that is not charged yet
	paid int64          // fuel of SQLite's current call that is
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

// settle ends a host operation. It does not return if the instance is out of fuel or time.
func (g *guest) settle() {
	if g.unwinding != nil {
		panic(g.unwinding)
	}
	owed := g.owed
	g.owed = 0
	g.call.Charge(int(owed))
}
