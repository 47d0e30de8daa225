package sandbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/sys/timeslice"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// fuelPerRefill is the fuel added by each refill, enough for a few hundred microseconds. It bounds how long a guest can
// delay garbage collection and its own timeout, and by how much it can overrun its time slice.
const fuelPerRefill = 250_000

// initialFuel is how much fuel a guest may use before it first has to wait for the scheduler.
const initialFuel = 150_000

// Errors that abort a guest call. A canceled call fails with its context's cause instead.
var (
	ErrTooDeep = errors.New("calls are nested too deeply")
	ErrFuel    = errors.New("fuel limit exceeded")
)

type instanceContextKey struct{}

// instanceFrom returns the instance that a guest's call belongs to.
func instanceFrom(ctx context.Context) *Instance { return ctx.Value(instanceContextKey{}).(*Instance) }

// refillFuel is called when a guest runs out of fuel; left is the negative balance. It aborts a guest that has exceeded
// its deadline or fuel limit, and otherwise yields the CPU to other guests.
func (i *Instance) refillFuel(ctx context.Context, left int64) int64 {
	if ctx.Err() != nil {
		panic(context.Cause(ctx))
	}
	more := int64(fuelPerRefill)
	if i.fuelLimit > 0 {
		used := i.fuelGranted - left
		if more = min(more, i.fuelLimit-used); more <= 0 {
			panic(ErrFuel)
		}
	}
	if !i.turn.Held() || time.Since(i.timeSliceStart) >= timeslice.Length {
		i.awaitTimeSlice(ctx)
		i.timeSliceStart = time.Now()
		i.timeSliceCount++
		if i.onTimeSlice != nil {
			i.onTimeSlice()
		}
	}
	i.fuelGranted += more - left
	return more
}

// OnTimeSlice has f called on the guest's goroutine whenever the guest has computed for another time slice, until End.
// f may panic to abort the guest.
func (i *Instance) OnTimeSlice(f func()) { i.onTimeSlice = f }

// awaitTimeSlice ends the guest's time slice, if it holds one, and waits for the next. It aborts a canceled guest.
func (i *Instance) awaitTimeSlice(ctx context.Context) {
	if !i.nextTimeSlice(ctx) {
		panic(context.Cause(ctx))
	}
}

// nextTimeSlice is like awaitTimeSlice, but returns false if ctx is done first.
func (i *Instance) nextTimeSlice(ctx context.Context) bool {
	defer i.timeline.Enter(i.timeline.Enter(timeline.Queue))
	start := time.Now()
	i.turn.Next(ctx, i.timeSliceCount)
	waited := time.Since(start)
	i.blockedTime += waited
	i.schedulerWaitTime += waited
	return i.turn.Held()
}

// bytesPerFuel is the number of bytes that a host function processes per unit of fuel, the same rate as for bulk memory
// operations.
const bytesPerFuel = 8

// Charge deducts fuel for bytes that a host function processed. Like any refill, it may wait for the scheduler or abort
// the guest.
func (i *Instance) Charge(ctx context.Context, bytes int) {
	i.bytesNotChargedAsFuel += bytes
	left := int64(i.fuel.Get()) - int64(i.bytesNotChargedAsFuel/bytesPerFuel)
	i.bytesNotChargedAsFuel %= bytesPerFuel
	if left < 0 {
		left = i.refillFuel(ctx, left)
	}
	i.fuel.Set(uint64(left))
}

// AddFuel counts fuel that was used outside the guest. The next refill enforces the limit.
func (i *Instance) AddFuel(fuel int64) { i.fuelGranted += fuel }

// Await runs the blocking function f. Other guests may run meanwhile, and the time does not count as guest time.
// They may also use the memory that this one has not written to, so f should write little to it. If the guest cannot get that
// memory back, it is aborted with ErrMemory.
func (i *Instance) Await(ctx context.Context, f func()) {
	defer i.timeline.Enter(i.timeline.Enter(timeline.Waiting))
	start := time.Now()
	heldSlice := i.turn.Held()
	i.releaseTimeSlice()
	func() {
		defer func() { i.blockedTime += time.Since(start) }() // f may panic to abort the guest
		i.waitSuspended(ctx, f)
	}()
	if heldSlice {
		i.awaitTimeSlice(ctx)
	}
}

// Yield releases the guest's time slice. Call it after the guest has returned, before waiting for anything.
func (i *Instance) Yield() {
	i.returned = true
	i.releaseTimeSlice()
}

// releaseTimeSlice returns the guest's time slice to the scheduler, if it holds one.
func (i *Instance) releaseTimeSlice() { i.turn.End() }

// Fuel returns the fuel consumed since Begin.
func (i *Instance) Fuel() uint64 {
	if i.fuel == nil { // the module was never instantiated
		return uint64(i.fuelGranted)
	}
	return uint64(i.fuelGranted - int64(i.fuel.Get()))
}

// CheckFuel returns ErrFuel if the guest has exceeded its limit. Use it after a call, because guests check their fuel
// only periodically.
func (i *Instance) CheckFuel() error {
	if i.fuelLimit > 0 && i.Fuel() > uint64(i.fuelLimit) {
		return ErrFuel
	}
	return nil
}

// instantiateMeteringModule registers the host module from which instrumented guests import the fuel and call depth
// functions.
func instantiateMeteringModule(ctx context.Context, r wazero.Runtime) error {
	i64 := []api.ValueType{api.ValueTypeI64}
	b := r.NewHostModuleBuilder(wasmbin.HostModule)
	b.NewFunctionBuilder().WithGoFunction(api.GoFunc(func(ctx context.Context, stack []uint64) {
		stack[0] = uint64(instanceFrom(ctx).refillFuel(ctx, int64(stack[0])))
	}), i64, i64).Export(wasmbin.RefillFuelImport)
	b.NewFunctionBuilder().WithGoFunction(api.GoFunc(func(ctx context.Context, stack []uint64) {
		stack[0] = uint64(instanceFrom(ctx).growCallDepth(int64(stack[0])))
	}), i64, i64).Export(wasmbin.GrowDepthImport)
	if _, err := b.Instantiate(ctx); err != nil {
		return fmt.Errorf("instantiate %s: %w", wasmbin.HostModule, err)
	}
	return nil
}
