package sandbox

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/sys/timeslice"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Instance is a module instance and its memory. It serves one caller at a time, from one goroutine, in this order:
// Module.Get, Begin, Start, guest calls, End.
type Instance struct {
	module             *Module
	image              *memoryImage // the memory image from which the instance was created
	memory             *linearMemory
	mod                api.Module   // nil until Start
	tableEntries       []tableEntry // keeps alive what the function tables of mod point to
	fuel               api.MutableGlobal
	mutableGlobals     []api.MutableGlobal
	exportedFuncs      map[string]api.Function // cached, because each function allocates a stack
	grantedCallDepth   int64                   // call depth granted so far
	stackReservedBytes int64                   // bytes reserved for stacks
	heapReservedBytes  int64                   // bytes reserved by Take
	reused             bool                    // the instance is being reused
	hasCopyOfImage     bool                    // the image is copied instead of mapped; see loadImage
	resets             int                     // times that the memory was reset to the image
	privateBytes       int64                   // bytes of memory that the instance did not share with its image after the last reset
	dirtyPages         knownPages              // the ranges of those bytes
	idleSince          time.Time               // when the instance entered the pool

	flatImage *memoryImage // mapped instead of image, or nil; see loadImage
	mappings  int64        // taken from Engine.freeMappings

	tenancy     tenancy    // guarded by the budget
	waitMu      sync.Mutex // guards waiting, and the memory's reservation while that is set
	waiting     bool       // the guest waits for I/O, so another goroutine may suspend it
	sharedBytes int64      // memory that was not private at the last ReservePrivatePages

	attached  interface{ Close() } // see Attach
	keptBytes int64                // bytes reserved by Keep
	leases    *scope.Leases        // nil unless the instance is shared

	turn timeslice.Turn

	// State of the current request.
	ctx                   context.Context    // for memory.grow, to which wazero passes none
	returned              bool               // the guest does not run again; see Yield
	fuelLimit             int64              // fuel limit, or 0 for unlimited
	fuelGranted           int64              // total fuel granted
	bytesNotChargedAsFuel int                // bytes passed to Charge that do not add up to a unit of fuel yet
	timeSliceStart        time.Time          // when the current time slice began
	timeSliceCount        int                // time slices received so far
	blockedTime           time.Duration      // time blocked in host functions or the scheduler
	schedulerWaitTime     time.Duration      // the part of blockedTime spent in the scheduler
	onTimeSlice           func()             // may be nil
	timeline              *timeline.Timeline // that of ctx
}

// initMemory loads the instance's image into its empty address space.
func (i *Instance) initMemory() error {
	m := i.module
	i.memory.onGrowth, i.memory.imageBytes = m.options.OnGrowth, i.image.size
	if err := i.loadImage(); err != nil {
		return err
	}
	if i.memory.Reallocate(uint64(m.initialMemoryBytes)) == nil && m.initialMemoryBytes > 0 {
		return fmt.Errorf("allocate %d KiB of memory: %s", m.initialMemoryBytes>>10, i.memory.denialReason)
	}
	return nil
}

// LeaveImage gives a new instance of a language engine the engine's initial memory in place of the prepared image. The caller
// must initialize the guest after Start. Unless the instance is shared, End discards it.
func (i *Instance) LeaveImage() error {
	if i.mod != nil || i.module.base == nil {
		return errors.New("only a new instance of a language engine can leave its image")
	}
	space, err := reserveAddressSpace(i.memory.limit)
	if err != nil {
		return err
	}

	i.memory.release()
	i.releaseMappings()
	i.memory.space, i.image = space, i.module.base
	i.flatImage, i.mappings, i.hasCopyOfImage = nil, 0, false
	return i.initMemory()
}

// Begin resets the per-request state and returns the context for guest calls. fuel is the fuel limit, or 0 for
// unlimited.
func (i *Instance) Begin(ctx context.Context, fuel uint64) context.Context {
	i.fuelLimit, i.fuelGranted, i.blockedTime, i.schedulerWaitTime, i.timeSliceCount, i.bytesNotChargedAsFuel = int64(min(fuel, 1<<62)), 0, 0, 0, 0, 0
	i.memory.denialReason, i.ctx, i.returned, i.sharedBytes = "", ctx, false, 0
	i.timeline = timeline.From(ctx)
	if i.mod != nil {
		i.grantInitialFuel()
	}
	return context.WithValue(timeslice.With(ctx, new(i.turn.Share)), instanceContextKey{}, i)
}

func (i *Instance) grantInitialFuel() {
	i.fuelGranted = initialFuel
	if i.fuelLimit > 0 {
		i.fuelGranted = min(initialFuel, i.fuelLimit)
	}
	i.fuel.Set(uint64(i.fuelGranted))
}

// Start instantiates a new instance and does nothing for a reused one. Unless the module was prepared, the caller must
// then call the guest's start functions.
func (i *Instance) Start(ctx context.Context) error {
	if i.mod != nil {
		return nil
	}
	if !i.nextTimeSlice(ctx) { // A burst of new instances must not take more than its function's share.
		return context.Cause(ctx)
	}
	defer i.releaseTimeSlice()
	m := i.module
	mod, entries, err := m.code.instantiate(experimental.WithMemoryAllocator(ctx, i.memory), m.engine.wasm)
	if err != nil {
		return err
	}
	i.mod, i.tableEntries = mod, entries
	i.fuel = mod.ExportedGlobal(wasmbin.FuelGlobal).(api.MutableGlobal)
	i.mutableGlobals = m.lookupMutableGlobals(mod)
	i.exportedFuncs = map[string]api.Function{}
	i.grantedCallDepth = wasmbin.DepthIncrement
	i.grantInitialFuel()
	if more := (i.image.size - i.memory.size) / pageBytes; more > 0 {
		if _, ok := mod.Memory().Grow(uint32(more)); !ok {
			return ErrMemory
		}
	}
	if i.image.globals != nil {
		i.restoreGlobals()
	}
	return nil
}

// Function returns a function that the guest exports; nil if it does not.
func (i *Instance) Function(name string) api.Function {
	f, ok := i.exportedFuncs[name]
	if !ok {
		f = i.mod.ExportedFunction(name)
		i.exportedFuncs[name] = f
	}
	return f
}

// Used reports whether the instance has served an earlier request.
func (i *Instance) Used() bool { return i.reused }

// Shared reports whether the instance is reused without being reset.
func (i *Instance) Shared() bool { return i.module.options.Isolation == Shared }

// Memory returns the linear memory that the guest exports; nil if it does not.
func (i *Instance) Memory() api.Memory { return i.mod.Memory() }

// MemorySize returns how many bytes of linear memory the guest has.
func (i *Instance) MemorySize() int64 { return i.memory.size }

// MemoryLimit returns how many bytes of linear memory the guest may have.
func (i *Instance) MemoryLimit() int64 { return i.memory.limit }

// MemoryRoom returns the bytes by which limits.memory lets the guest's memory grow.
func (i *Instance) MemoryRoom() int64 { return i.memory.room() }

// Denied returns the reason that the guest was denied memory, or "" if it was not.
func (i *Instance) Denied() string { return i.memory.denialReason }

// OnShortage has f called, until End, when the node's budget denies the guest memory, and before the guest learns of that.
// f must not block.
func (i *Instance) OnShortage(f func()) { i.memory.onShortage = f }

// Waited returns the time since Begin that the guest was blocked in host functions or waiting for a CPU.
func (i *Instance) Waited() time.Duration { return i.blockedTime }

// Delayed returns the part of Waited spent waiting for a CPU.
func (i *Instance) Delayed() time.Duration { return i.schedulerWaitTime }

// End returns the instance to the pool, resetting it if necessary, or discards it. clean means that the last call
// changed nothing but memory and globals. Unless the instance is reset, that call must also have returned normally.
func (i *Instance) End(clean bool) {
	i.releaseTimeSlice()
	i.releaseHeapReservations()
	m := i.module
	if i.mod != nil {
		m.updatePeak(i.memory.size)
		i.countUse()
	}

	intact := clean && i.mod != nil && !i.mod.IsClosed()
	if !intact || !i.prepareForReuse() {
		i.destroy()
		return
	}

	spare := i.memory.trimReservation(m.peakMemoryBytes.Load())
	if m.options.Isolation == Request {
		spare += i.memory.suspend(i.privateBytes + idleInstanceOverheadBytes)
	}
	i.ctx, i.onTimeSlice, i.timeline = nil, nil, nil
	i.memory.onShortage = nil
	m.memoryAccount.leave(i, spare)
	m.pool.put(i)
}

// idleInstanceOverheadBytes is about what an instance of a language engine needs for wazero's function table and the
// kernel's page tables.
const idleInstanceOverheadBytes = 512 << 10

// busyModuleUses is the number of uses after which a module's code is worth moving to huge pages, which copies
// all of it.
const busyModuleUses = 200

// countUse counts a use of the module's code.
func (i *Instance) countUse() {
	if i.module.code.uses.Add(1) != busyModuleUses {
		return
	}
	for _, f := range i.exportedFuncs {
		if f != nil {
			go useHugePages(f)
			return
		}
	}
}

// prepareForReuse prepares the instance for reuse and reports whether that was possible.
func (i *Instance) prepareForReuse() bool {
	switch m := i.module; m.options.Isolation {
	case Shared:
		i.mutableGlobals[len(i.mutableGlobals)-1].Set(wasmbin.DepthIncrement) // so that the next request's stack growth is counted too
		i.grantedCallDepth = wasmbin.DepthIncrement
		return true
	case Request:
		if i.hasCopyOfImage && m.engine.freeMappings.Load() >= i.image.mappings() {
			return false // Its successor maps the image, which makes resets much cheaper.
		}
		return m.restorable && i.restoreFromImage(m.engine.dirtyPages)
	}
	return false
}

// restoreGlobals resets the mutable globals to their values in the image.
func (i *Instance) restoreGlobals() {
	for n, g := range i.mutableGlobals {
		g.Set(i.image.globals[n])
	}
	i.grantedCallDepth = wasmbin.DepthIncrement
}

// maxReusableGrowthBytes is the maximum memory growth, in bytes, of a reusable instance. The extra pages stay allocated.
const maxReusableGrowthBytes = 16 << 20

// restoreFromImage resets memory and globals to the image and reports whether it succeeded. If not, the caller must
// discard the instance.
func (i *Instance) restoreFromImage(t *dirtyPageTracker) bool {
	grown := i.memory.size - i.image.size
	if t == nil || !i.image.takenAfterInit || grown > maxReusableGrowthBytes {
		return false
	}
	b, err := i.memory.space.grow(i.memory.size)
	if err != nil || i.restoreMemory(t, b) != nil {
		return false
	}
	if grown > 0 && !i.shrinkMemoryToImage() {
		return false
	}
	i.restoreGlobals()
	return true
}

// resetsPerRelease is how often a reset releases the instance's private pages instead of restoring them. A restored
// page stays private, so every later reset copies it again, even if only one large request ever wrote to it. After a
// release, the next request pays a page fault for each page that it uses.
const resetsPerRelease = 256

// ReleasePagesAtEnd makes the next reset release the instance's private pages, so that its next user starts without any.
func (i *Instance) ReleasePagesAtEnd() { i.resets = resetsPerRelease - 1 }

// restoreMemory resets the instance's memory, b, to the image.
func (i *Instance) restoreMemory(t *dirtyPageTracker, b []byte) (err error) {
	i.resets++
	if i.resets%resetsPerRelease == 0 && !i.hasCopyOfImage {
		i.privateBytes = 0
		i.dirtyPages.forget()
		return t.release(b)
	}
	if !i.memory.space.smallPages {
		i.dirtyPages.forget()
	}
	i.privateBytes, err = t.restore(b, i.image, &i.dirtyPages)
	return err
}

// shrinkMemoryToImage reduces the guest's memory to the size of the image, for which wazero has no API. Compiled code
// only learns a new size when memory grows, so this method truncates wazero's Buffer field to one page less and then
// grows it by a page. If this fails, the instance is discarded.
func (i *Instance) shrinkMemoryToImage() bool {
	page := i.image.size - pageBytes
	memory := reflect.Indirect(reflect.ValueOf(i.mod.Memory()))
	if page < 0 || memory.Kind() != reflect.Struct {
		return false
	}
	buffer := memory.FieldByName("Buffer")
	if !buffer.CanSet() || buffer.Type() != reflect.TypeFor[[]byte]() {
		return false
	}
	buffer.SetBytes(buffer.Bytes()[:page])
	_, ok := i.mod.Memory().Grow(1)
	return ok && int64(i.mod.Memory().Size()) == i.image.size && i.memory.size == i.image.size
}

// destroy closes the instance and releases its memory.
func (i *Instance) destroy() {
	if i.mod != nil {
		_ = i.mod.Close(context.Background())
	}
	i.releaseHeapReservations()
	i.releaseAttached()
	i.memory.release()
	i.releaseMappings()
	i.module.memoryAccount.leave(i, i.memory.reservedBytes)
}

// Leases returns the record of leased reads for a new request. A shared instance keeps it, as its memory keeps their results.
func (i *Instance) Leases() *scope.Leases {
	if !i.Shared() {
		return &scope.Leases{}
	}
	if i.leases == nil {
		i.leases = &scope.Leases{}
	}
	return i.leases
}
