// Package sandbox runs compiled modules so that no state leaks from one use of an instance to the next. HTTP and host
// APIs are the responsibility of its caller, package runtime.
//
// Modules are instrumented (wasmbin.Rewrite) to consume fuel as they run. When a guest needs more fuel, the host checks
// its context and fuel limit and yields the CPU. These are the only points at which machine code can be interrupted,
// and Go's garbage collector has to wait for them too.
//
// Module.Prepare initializes the guest once and saves its memory and globals as an image, which each Instance maps
// copy-on-write. Instance.End asks the kernel for the dirty pages, restores them and the globals, and returns the
// instance to a pool. The instance is discarded instead if it failed, grew too much, or can modify state that cannot be
// restored (tables, opaque globals or segments). Tests compare restored instances with new ones.
//
// All guest memory, including images, comes from one budget, of which a module may use three quarters. What modules
// share is held and charged once: equal machine code, and the unchanged pages of a language engine (see memoryImage). A
// running instance is charged for its whole memory, and an idle or waiting one for its private pages. Idle instances are
// evicted when memory is needed, and then modules above their fair share give way (see memoryBudget).
//
// The package starts no goroutines apart from timers that release memory, and a short one that moves a busy
// module's code to huge pages.
package sandbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/sys/timeslice"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Config configures an Engine. Only Memory is required.
type Config struct {
	Cache  string            // directory written by Compile; if empty, Load compiles in this process
	Memory int64             // bytes of all instances and images together
	Turns  int               // long-running guests that may run concurrently; default GOMAXPROCS
	Taken  func(delta int64) // optional callback for each change in reserved memory
	Logger *slog.Logger      // default slog.Default()

	DisableReuse bool // never reuse instances, as a baseline for comparison
}

// Engine holds loaded modules. It is safe for concurrent use.
type Engine struct {
	wasm         wazero.Runtime
	cache        wazero.CompilationCache // nil if Config.Cache is empty
	memoryBudget *memoryBudget
	baseAccount  *memoryAccount // for baseImages
	scheduler    *timeslice.Scheduler

	dirtyPages *dirtyPageTracker // nil if instances cannot be reset

	code       refCounted[codeKey, *mappedCode]
	baseImages refCounted[string, *memoryImage] // by Options.LanguageEngine

	maxMappings  int64 // see mappings.go
	freeMappings atomic.Int64

	mu      sync.Mutex // guards modules
	modules map[*Module]struct{}
}

// New creates an engine with the metering host module. Instantiate other host modules in Engine.Wasm.
func New(ctx context.Context, c Config) (_ *Engine, err error) {
	if c.Turns == 0 {
		c.Turns = goruntime.GOMAXPROCS(0)
	}
	if c.Taken == nil {
		c.Taken = func(int64) {}
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	e := &Engine{
		scheduler:   timeslice.New(c.Turns),
		modules:     map[*Module]struct{}{},
		maxMappings: maxImageMappings(),
	}
	e.freeMappings.Store(e.maxMappings)
	e.memoryBudget = newMemoryBudget(c.Memory, c.Taken, e.evictIdleInstances)
	e.baseAccount = e.memoryBudget.newAccount(func() {})
	defer func() {
		if err != nil {
			err = errors.Join(err, e.Close(ctx))
		}
	}()
	if err := e.scheduler.PollNetwork(); err != nil {
		return nil, fmt.Errorf("create the scheduler's pipe: %w", err)
	}
	if c.Cache != "" {
		if e.cache, err = wazero.NewCompilationCacheWithDir(c.Cache); err != nil {
			return nil, fmt.Errorf("open the code cache: %w", err)
		}
	}
	e.wasm = wazero.NewRuntimeWithConfig(ctx, engineConfig(e.cache))
	if !c.DisableReuse {
		if e.dirtyPages, err = openDirtyPageTracker(); err != nil {
			c.Logger.Warn("instance reuse is unavailable: each request creates a new instance", "err", err)
		}
	}
	return e, instantiateMeteringModule(ctx, e.wasm)
}

// Wasm returns the underlying wazero runtime.
func (e *Engine) Wasm() wazero.Runtime { return e.wasm }

// ReservedByFunction returns the bytes of the memory budget that the modules of each Options.Function hold.
func (e *Engine) ReservedByFunction() map[string]int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	reserved := map[string]int64{}
	for m := range e.modules {
		reserved[m.options.Function] += m.Reserved()
	}
	return reserved
}

// Close releases the engine. No instance may be in use.
func (e *Engine) Close(ctx context.Context) (err error) {
	if e.dirtyPages != nil {
		e.dirtyPages.close()
	}
	err = e.scheduler.Close()
	if e.wasm != nil {
		err = errors.Join(err, e.wasm.Close(ctx))
	}
	if e.cache != nil {
		err = errors.Join(err, e.cache.Close(ctx))
	}
	return err
}

// evictionBatchDivisor makes an eviction free an additional 1/64 of the exhausted resource. Finding the least recently
// used instances takes time in proportion to the number of modules, so it should not happen for every request.
const evictionBatchDivisor = 64

// evictIdleInstances evicts idle instances until need bytes are free. If evicting all of them would not be enough, it
// evicts none, to avoid pointless cold starts.
func (e *Engine) evictIdleInstances(need int64) {
	available := e.memoryBudget.freeBytes()
	e.mu.Lock()
	for m := range e.modules {
		available += m.pool.reservedBytes()
		if available >= need {
			break
		}
	}
	e.mu.Unlock()
	if available >= need {
		e.evictIdlePools(func() bool { return e.memoryBudget.freeBytes() >= need+e.memoryBudget.totalBytes/evictionBatchDivisor })
	}
}

// evictIdlePools evicts idle instances, least recently used module first, until enough returns true.
func (e *Engine) evictIdlePools(enough func() bool) {
	type idlePool struct {
		pool     *instancePool
		lastUsed time.Time
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	var pools []idlePool
	for m := range e.modules {
		if t := m.pool.lastUsed(); !t.IsZero() {
			pools = append(pools, idlePool{&m.pool, t})
		}
	}
	slices.SortFunc(pools, func(a, b idlePool) int { return a.lastUsed.Compare(b.lastUsed) })
	for _, p := range pools {
		if enough() {
			return
		}
		p.pool.evictAll()
	}
}

// engineConfig returns the compiler settings. Compile and New must use the same settings to share cache entries.
func engineConfig(cache wazero.CompilationCache) wazero.RuntimeConfig {
	c := wazero.NewRuntimeConfig().
		WithCoreFeatures(api.CoreFeaturesV2).
		WithDebugInfoEnabled(false)
	if cache != nil {
		c = c.WithCompilationCache(cache)
	}
	return c
}

// Compile compiles a module into an empty or new cache directory, keyed by its skeleton (the module without function
// bodies) so that Load finds it. A malicious module can make this very expensive, so call it only in a process with
// resource limits.
func Compile(ctx context.Context, dir string, w *wasmbin.Rewritten) error {
	codeFile, err := compile(ctx, dir, w.Wasm)
	if err != nil {
		return err
	}
	skeleton, err := compile(ctx, filepath.Join(dir, "bones"), w.Skeleton)
	if err != nil {
		return err
	}
	if err := osfile.Rename(codeFile, filepath.Join(filepath.Dir(codeFile), filepath.Base(skeleton))); err != nil {
		return fmt.Errorf("rename compiled code to its cache key: %w", err)
	}
	return os.RemoveAll(filepath.Join(dir, "bones"))
}

// compile compiles a module into an empty directory and returns the path of the resulting file.
func compile(ctx context.Context, dir string, wasm []byte) (string, error) {
	cache, err := wazero.NewCompilationCacheWithDir(dir)
	if err != nil {
		return "", fmt.Errorf("open the code cache: %w", err)
	}
	defer cache.Close(ctx)
	engine := wazero.NewRuntimeWithConfig(ctx, engineConfig(cache))
	defer engine.Close(ctx)
	if _, err = engine.CompileModule(ctx, wasm); err != nil {
		return "", err
	}
	files, err := filepath.Glob(filepath.Join(dir, "*", "*"))
	if err == nil && len(files) != 1 {
		err = fmt.Errorf("the compiler produced %d files of compiled code; want 1", len(files))
	}
	if err != nil {
		return "", err
	}
	return files[0], nil
}

// MakeCache creates wazero's cache subdirectory in dir. Its name contains the wazero version, architecture and OS.
func MakeCache(dir string) error {
	cache, err := wazero.NewCompilationCacheWithDir(dir)
	if err != nil {
		return fmt.Errorf("open the code cache: %w", err)
	}
	return cache.Close(context.Background())
}
