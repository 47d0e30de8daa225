package sqlrun

import (
	"context"
	"errors"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/internal/sys/timeslice"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// Fuel approximates the WebAssembly instructions that the same work would take in a guest.
const (
	fuelPerTick    = 100_000 // 1,000 instructions of SQLite's virtual machine
	fuelPerStep    = 1_000   // a row, or the start of a statement
	fuelPerPage    = 10_000  // a page that is read or written
	fuelPerByte    = 4       // of parameters and results
	fuelPerSQLByte = 200     // of a statement that is parsed

	// FuelPerSecond is the rate for work that cannot be counted, such as one slow SQL function.
	FuelPerSecond = 1_000_000_000
	// longestCountedTick is far above the CPU time of an ordinary tick. A longer one costs FuelPerSecond.
	longestCountedTick = 100 * time.Millisecond

	timeSlice = 500 * time.Microsecond
)

var errFuel = errors.New("fuel limit exceeded")

// meter measures a call's computation, and shares the CPU.
type meter struct {
	running  bool
	stepping bool // the next check is that of Step, not a tick
	slice    sliceClock
	yield    func(context.Context)
	pause    func()
}

func (r *run) startMeter() {
	r.running = true
	r.slice.start()
}

// stopMeter returns the CPU and the unused memory, before the call blocks or ends.
func (r *run) stopMeter() {
	if !r.running {
		return
	}
	r.running = false
	r.chargeSlice()
	if r.pause != nil {
		r.pause()
	}
	r.pool.settleMemory(r.conn)
}

// chargeSlice ends the time slice.
func (r *run) chargeSlice() {
	took := r.slice.stop()
	if charge := r.pool.cfg.ChargeCPU; charge != nil && r.yield == nil && r.call.Guest == nil {
		charge(r.key.Function, took)
	}
	r.out.Computed += took
	if took > longestCountedTick {
		r.out.Fuel += int64(took.Seconds() * FuelPerSecond)
	}
}

func (r *run) next(stmt *sqlite3.Stmt) bool {
	r.stepping = true
	return stmt.Step()
}

// check is called before each step and after every 1,000 instructions. An error interrupts the statement.
func (r *run) check() error {
	if r.stepping {
		r.stepping, r.out.Fuel = false, r.out.Fuel+fuelPerStep
	} else {
		r.out.Fuel += fuelPerTick
	}
	if time.Since(r.slice.began) >= timeSlice {
		r.chargeSlice()
		r.file.Touch()
		if r.call.Guest != nil {
			r.pool.settleMemory(r.conn) // many guests may be waiting for their turn
			err := r.call.Guest.Yield(r.out.Fuel)
			r.pool.raiseMemoryLimit(r.conn)
			if err != nil {
				r.slice.start()
				return err
			}
		} else if r.yield == nil && r.pool.cfg.ShareCPU != nil {
			r.yield, r.pause = r.pool.cfg.ShareCPU()
		}
		if r.yield != nil {
			r.pool.settleMemory(r.conn) // or the waiting statements of one function would hold all of the pool's memory
			r.yield(timeslice.With(r.ctx, &timeslice.Share{Function: r.key.Function}))
			r.pool.raiseMemoryLimit(r.conn)
		}
		r.slice.start()
	}
	if r.call.Fuel > 0 && r.out.Fuel > r.call.Fuel {
		return errFuel
	}
	return r.ctx.Err()
}

// interruption explains why the statement was stopped.
func (r *run) interruption() *sqlapi.Error {
	switch {
	case r.ctx.Err() == nil:
		return sqlapi.Errorf(sqlapi.CodeInterrupt, sqlapi.Limit, "interrupted: the statement has used up the request's limits.fuel")
	case errors.Is(r.ctx.Err(), context.DeadlineExceeded):
		return sqlapi.Errorf(sqlapi.CodeInterrupt, sqlapi.Limit, "interrupted: the statement has reached its time limit")
	}
	return sqlapi.Errorf(sqlapi.CodeInterrupt, sqlapi.Limit, "interrupted: %v", context.Cause(r.ctx))
}

// interrupter passes the library's checks of its context on to the current call.
type interrupter struct {
	context.Context
	conn *conn
}

func (i interrupter) Err() error {
	if i.conn.run == nil {
		return nil
	}
	return i.conn.run.check()
}
