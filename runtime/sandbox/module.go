package sandbox

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/internal/sys/timeslice"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Isolation controls whether a request can see the state left by earlier requests.
type Isolation int

// Isolation modes.
const (
	Request Isolation = iota // instances are reset to their image after each request
	Fresh                    // each request initializes a new instance
	Shared                   // instances are reused without being reset
)

// Options configures how a module's instances run.
type Options struct {
	Memory     int64 // limit on linear memory in bytes; default 4 GiB, of which the last page is never available
	Isolation  Isolation
	ExtraDepth int64 // allowance for nested calls beyond wasmbin.MaxDepth, in the same units

	// LanguageEngine identifies a module whose initial memory is public, such as an interpreter. Modules with the same
	// value must have the same data. They share the pages of that memory which they do not change. "" shares nothing.
	LanguageEngine string

	// Function names the function that the module belongs to. Modules with the same name have one share of the CPU time.
	Function string

	// OnGrowth is called when a guest's memory has grown beyond its image, with the bytes by which it may still grow. room is 0
	// if the growth was denied. It may change the memory, and may be nil.
	OnGrowth func(memory []byte, room int64)
}

// Sentinel errors.
var (
	ErrMemory  = errors.New("the node's memory budget, or this function's share of it, is exhausted")
	ErrNoImage = errors.New("guest state cannot be captured in a memory image")

	ErrNotMapped = errors.New("no other module has mapped the code")
)

// Module is a compiled module and its instances. It is safe for concurrent use, except that Prepare, Sleep, Wake and
// Close require exclusive access with no instance in use.
type Module struct {
	engine             *Engine
	memoryAccount      *memoryAccount // the module's share of the engine's budget
	options            Options
	codeKey            codeKey
	code               *mappedCode // nil between Sleep and Wake
	initialMemoryBytes int64       // bytes of memory that the guest starts with
	mutableGlobalNames []string    // export names of the mutable globals

	restorable      bool         // memory and globals are the only mutable state
	image           *memoryImage // initial state of new instances
	base            *memoryImage // initial memory of Options.LanguageEngine, or nil; it is the image until Prepare
	pool            instancePool
	instances       atomic.Int64                           // in use or pooled
	flatImages      refCounted[*memoryImage, *memoryImage] // by their original
	closed          bool
	peakMemoryBytes atomic.Int64 // recent peak memory use, reserved for each new instance
}

// Load maps the code of a rewritten module. The code must be in the cache: wazero looks it up by the skeleton, and on a
// miss would compile the skeleton's trapping stubs. If the engine has no cache, Load compiles the full module.
func (e *Engine) Load(ctx context.Context, w *wasmbin.Rewritten, o Options) (*Module, error) {
	if o.Memory == 0 {
		o.Memory = 4 << 30
	}

	m := &Module{
		engine:             e,
		options:            o,
		mutableGlobalNames: w.State,
		restorable:         w.Restorable(),
	}
	m.memoryAccount = e.memoryBudget.newAccount(m.pool.evictAll) // the callback frees idle instances when memory is short

	// The last idle instance is kept for longer, because a new one costs several times as much as a short request.
	m.pool.keepsLast = o.Isolation == Shared || o.Isolation == Request
	m.options.Memory = min(o.Memory, wasmbin.MaxMemoryBytes) / pageBytes * pageBytes
	if w.Memory != nil {
		m.initialMemoryBytes = int64(w.Memory.Min) * pageBytes
	}
	m.peakMemoryBytes.Store(m.initialMemoryBytes)

	var err error
	if o.LanguageEngine == "" {
		m.image, err = reserveInitialImage(w, m.memoryAccount)
	} else {
		m.base, err = e.acquireBaseImage(o.LanguageEngine, w)
		m.image = m.base
	}
	if err != nil {
		return nil, err
	}

	wasm := w.Skeleton
	if e.cache == nil {
		wasm = w.Wasm
	}
	m.codeKey = sha256.Sum256(wasm) // modules with the same key share their mapped code
	if err := m.Wake(ctx, wasm); err != nil {
		m.Close()
		return nil, err
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.modules[m] = struct{}{}
	return m, nil
}

// Prepare runs start in a new instance and saves the result as the image for later instances. It returns start's error,
// ErrMemory or ErrNoImage. After an error the module is still usable, but callers must initialize each instance
// themselves.
func (m *Module) Prepare(ctx context.Context, start func(ctx context.Context, i *Instance) error) error {
	if !m.restorable || m.options.Isolation == Fresh {
		return ErrNoImage
	}

	i, err := m.Wait(ctx, true)
	if err != nil {
		return err
	}
	defer i.destroy()
	i.turn.Share.Startup = true
	ctx = i.Begin(ctx, 0) // no fuel limit
	defer i.releaseTimeSlice()
	if err := i.Start(ctx); err != nil { // only instantiates: start runs the guest's initialization
		return err
	}

	// A guest may survive a denied allocation, but its state must not become that of all later instances.
	err = start(ctx, i)

	// The suffix tells a shortage on the node from other denials, such as by limits.memory. A shortage takes precedence
	// over start's error, which it may have caused.
	if strings.HasSuffix(i.memory.denialReason, ErrMemory.Error()) {
		return ErrMemory
	}
	if err != nil {
		return err
	}
	if i.memory.denialReason != "" || i.mod.IsClosed() {
		return ErrNoImage
	}

	var b []byte
	if memory := i.mod.Memory(); memory != nil {
		b, _ = memory.Read(0, memory.Size())
	}
	img, err := newImage(b, m.base) // long runs that match the base are shared, and not counted in storedBytes
	if err != nil {
		return err
	}
	img.takenAfterInit = true
	if !m.memoryAccount.reserve(img.storedBytes) {
		img.close()
		return ErrMemory
	}

	for _, g := range i.mutableGlobals {
		img.globals = append(img.globals, g.Get())
	}
	// Reset the depth allowance, which is the last global. Instances would otherwise inherit what the start was granted,
	// without reserving stack memory for it.
	img.globals[len(img.globals)-1] = wasmbin.DepthIncrement

	m.releaseImage()
	m.image = img
	m.peakMemoryBytes.Store(max(m.peakMemoryBytes.Load(), img.size))
	return nil
}

// Started reports whether Prepare has succeeded, so that new instances are already initialized.
func (m *Module) Started() bool { return m.image.takenAfterInit }

// Get returns a pooled instance or a new one that still needs Start. It fails with ErrMemory or an OS error.
func (m *Module) Get() (*Instance, error) { return m.acquire(true, claim.acquireNow) }

// New is like Get, but never returns a pooled instance.
func (m *Module) New() (*Instance, error) { return m.acquire(false, claim.acquireNow) }

// NewForStartup is like New, for an instance that examines a revision while it loads. It must end with End(false).
func (m *Module) NewForStartup() (*Instance, error) {
	i, err := m.New()
	if err == nil {
		i.turn.Share.Startup = true
	}
	return i, err
}

// Wait is like Get, or like New if pooled is false, but waits briefly for memory that running instances will release. A
// module within its fair share also gets the memory of those above theirs; see Instance.OnPreempt.
func (m *Module) Wait(ctx context.Context, pooled bool) (*Instance, error) {
	return m.acquire(pooled, func(c claim) bool { return c.acquire(ctx.Done()) })
}

// WaitLong is like Wait for a pooled instance, but waits as long as a guest that has started.
func (m *Module) WaitLong(ctx context.Context) (*Instance, error) {
	return m.acquire(true, func(c claim) bool {
		c.patient = true
		return c.acquire(ctx.Done())
	})
}

// ExpectsMemory reports whether some of the module's memory is likely to be released soon, unlike that of instances which
// wait for I/O.
func (m *Module) ExpectsMemory() bool {
	a := m.memoryAccount
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	return a.expectsMemory()
}

func (m *Module) acquire(pooled bool, reserve func(claim) bool) (*Instance, error) {
	if !pooled {
		return m.newInstance(false, reserve)
	}
	i := m.pool.get()
	if i == nil {
		return m.newInstance(true, reserve)
	}
	if !reserve(i.claim(admitClaim, i.memory.suspendedBytes)) {
		m.pool.put(i)
		return nil, ErrMemory
	}
	i.memory.resume()
	i.reused = true
	return i, nil
}

func (m *Module) newInstance(pooled bool, reserve func(claim) bool) (*Instance, error) {
	i, reserved := &Instance{module: m, image: m.image}, m.peakMemoryBytes.Load()
	i.turn.Share = timeslice.Share{Scheduler: m.engine.scheduler, Function: m.options.Function}
	if !reserve(i.claim(admitClaim, reserved)) {
		return nil, ErrMemory
	}
	if pooled {
		if idle := m.exchangeForPooled(i, reserved); idle != nil {
			return idle, nil
		}
	}
	memory, err := newLinearMemory(m.options.Memory, reserved, i.reserveGrowth)
	if err != nil {
		m.memoryAccount.leave(i, reserved)
		return nil, err
	}
	i.memory = memory
	if err := i.initMemory(); err != nil {
		i.destroy()
		return nil, err
	}
	return i, nil
}

// exchangeForPooled passes the reservation of an instance without memory to a pooled one, and returns that or nil. A wait for
// memory usually ends because an instance has become idle.
func (m *Module) exchangeForPooled(unused *Instance, reserved int64) *Instance {
	i := m.pool.get()
	if i == nil {
		return nil
	}
	spare := reserved - i.memory.suspendedBytes
	if spare < 0 {
		m.pool.put(i)
		return nil
	}
	i.memory.resume()
	i.reused = true
	a := m.memoryAccount
	a.budget.mu.Lock()
	a.enter(i)
	a.setRunning(i, true)
	a.budget.mu.Unlock()
	a.leave(unused, spare)
	return i
}

// updatePeak updates how much memory is reserved for each new instance. The amount rises immediately and decays by a
// sixteenth of the difference, so that one large request does not permanently reduce the module's concurrency.
func (m *Module) updatePeak(size int64) {
	for {
		old := m.peakMemoryBytes.Load()
		if size == old || m.peakMemoryBytes.CompareAndSwap(old, max(size, old-(old-size)/16/pageBytes*pageBytes-pageBytes)) {
			return
		}
	}
}

// Sleep releases the compiled code and idle instances but keeps the image.
func (m *Module) Sleep() {
	m.pool.evictAll()
	m.releaseCode()
}

// Wake maps the code again; wasm is the Skeleton field of the module that Load was given. With a nil wasm, it only joins
// another module that has the same code mapped, and otherwise returns ErrNotMapped.
func (m *Module) Wake(ctx context.Context, wasm []byte) error { return m.mapCode(ctx, wasm) }

// Close releases the module's code, instances and image. It may be called more than once.
func (m *Module) Close() {
	if m.closed {
		return
	}
	m.closed = true
	m.engine.mu.Lock()
	delete(m.engine.modules, m)
	m.engine.mu.Unlock()
	m.pool.close()
	m.Sleep()
	m.releaseImage()
	if m.base != nil {
		m.engine.releaseBaseImage(m.options.LanguageEngine, m.base)
	}
}

// releaseImage frees the module's own image, if it has one.
func (m *Module) releaseImage() {
	if m.image != m.base {
		m.image.close()
		m.memoryAccount.release(m.image.storedBytes)
	}
}

// moduleConfig configures an anonymous instance whose start functions do not run automatically.
func moduleConfig() wazero.ModuleConfig {
	return wazero.NewModuleConfig().WithName("").WithStartFunctions().WithRandSource(rand.Reader) // the default source is slow to create
}

// lookupMutableGlobals returns an instance's mutable globals.
func (m *Module) lookupMutableGlobals(mod api.Module) []api.MutableGlobal {
	out := make([]api.MutableGlobal, len(m.mutableGlobalNames))
	for i, name := range m.mutableGlobalNames {
		out[i] = mod.ExportedGlobal(name).(api.MutableGlobal)
	}
	return out
}
