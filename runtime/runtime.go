// Package runtime validates, compiles and runs WebAssembly functions, isolating each request from the others. It knows
// nothing about peers or routes. Only this package and its subpackages import wazero.
//
// Check validates a module offline. Admit validates it fully (see runtime/wasm/wasmbin) and compiles it in a child process
// with memory and time limits, because the compiler is the easiest part to crash. The result is described by a
// compileRecord. Load verifies the compiled code against that record and maps it. Invoke serves one request.
//
// Modules are instrumented for fuel metering (wasmbin.Rewrite). Package sandbox takes a memory image of each guest
// after initialization and restores it for every request, in microseconds. Values read during initialization, such as
// the environment, the time and random seeds, are frozen in the image; later reads return fresh values. A guest that
// cannot be restored from an image is initialized for each request.
//
// When mapped code exceeds its budget, idle revisions sleep: their code is unmapped until their next request. Code
// that several revisions share, such as a language engine, counts once, and they sleep together.
//
// Memory (per instance and per node), time, fuel, response size, log output and concurrency are limited. A guest that
// exceeds a limit fails with a *GuestError without affecting the node. Guests can access only the functions of their
// ABI and of WASI, real clocks, their environment and their bundle's files.
//
// This package owns Config.Dir, which has mode 0700 and contains:
//
//	code/wazero-<version>-<arch>-<os>/<key>   compiled code, written by wazero in the child
//	modules/<digest of the module>.wasm       the module without function bodies (skeleton), used as cache key
//	modules/<digest of the module>.linked     a linked component's data and metadata
//	receipts/<digest of the module>           JSON, see compileRecord
//	loading/<digest of the module>            JSON, see crashLoopBreaker
//	admit-*                                   staging directories of running children; removed by New and Admit
//	lock, admit.lock                          held by the Runtimes that use the directory
//
// Compiled code is trusted, so it is never accepted from another machine and is always verified against the digest
// recorded at compilation. New starts no goroutines. Admit waits for its child process and goroutines before it
// returns. So does Invoke, unless the guest continues in the background (see BackgroundAccounter) or is a resident instance, which
// outlives its requests (see resident.go).
package runtime

import (
	"cmp"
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

	"golang.org/x/sync/semaphore"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/httpwasm"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
	"github.com/perigee-edge/perigee/runtime/abi/wasip1"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

// Config configures a Runtime. Only Dir is required.
type Config struct {
	Dir          string        // directory for compiled code and its metadata; created if missing
	Admit        []string      // command line of the compiler process; default: this program with the argument "admit"
	MemoryBudget perigee.Bytes // total memory for instances and images; default 1 GiB
	CodeMemory   perigee.Bytes // limit on mapped code, above which idle revisions are unmapped; default 1 GiB
	CodeCache    perigee.Bytes // limit on cached code in Dir, with LRU eviction; default 8 GiB
	MaxResponse  perigee.Bytes // maximum size of a streamed response body; default 1 GiB
	MaxBuffer    perigee.Bytes // maximum size of a buffered body; default 16 MiB
	Slots        int           // capacity that Stats reports when limits.concurrency is unset; default 16 per CPU
	Lines        func(Line)    // optionally receives guest log lines in addition to Logger; must not block
	Logger       *slog.Logger  // default slog.Default()
	Metrics      *Metrics      // default: recorded but not exported
	DisableReuse bool          // creates a new instance for each request, for debugging
	DisableLimit bool          // turns off the adaptive CPU limit, for benchmarks
}

func (c *Config) setDefaults() error {
	if c.Dir == "" {
		return errors.New("runtime: Dir is empty: name a directory for compiled code")
	}
	if len(c.Admit) == 0 {
		self, err := os.Executable()
		if err != nil {
			return fmt.Errorf("runtime: locate executable for the compiler process: %w", err)
		}
		c.Admit = []string{self, "admit"}
	}
	c.MemoryBudget = cmp.Or(c.MemoryBudget, perigee.GiB)
	c.CodeMemory = cmp.Or(c.CodeMemory, perigee.GiB)
	c.CodeCache = cmp.Or(c.CodeCache, 8*perigee.GiB)
	c.MaxResponse = cmp.Or(c.MaxResponse, perigee.GiB)
	c.MaxBuffer = cmp.Or(c.MaxBuffer, 16*perigee.MiB)
	c.Slots = cmp.Or(c.Slots, 16*goruntime.GOMAXPROCS(0))
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Metrics == nil {
		c.Metrics = NewMetrics(nil)
	}
	return nil
}

// Header limits for all messages, chosen so that a message can be forwarded to another node.
const (
	maxHeaders     = 200
	maxHeaderBytes = 48 << 10
)

// memoryPerLoad is the part of the memory budget that allows one more concurrent load. A load briefly needs a guest's
// memory twice, for the instance and its image, and most of the budget should remain for requests.
const memoryPerLoad = 512 * perigee.MiB

// Sentinel errors of Invoke. Both mean that the guest was not started.
var (
	ErrNotLoaded  = errors.New("revision is not loaded")
	ErrOverloaded = errors.New("no capacity")
)

// Runtime holds the loaded revisions of a node. It is safe for concurrent use.
type Runtime struct {
	config           Config
	limits           abi.Limits
	engine           *sandbox.Engine
	cpuLimiter       *cpuLimiter // nil with Config.DisableLimit
	wazeroVersionDir string      // name of the engine's directory under code/: version, architecture, system
	cacheDirLock     dirLock

	residents     residents
	shortage      memoryShortage
	lockedThreads atomic.Int32 // see cpuLimit

	crashBreaker    crashLoopBreaker
	languageEngines languageEngineCache
	codeDigests     fileDigests
	moduleBundles   moduleBundles
	linkedEngines   linkedEngines       // guarded by mapCodeSem
	compileSem      chan struct{}       // semaphore: one compiler process at a time
	loadSem         *semaphore.Weighted // limits the revisions that are loaded and initialized at a time
	loadSlots       int64               // the size of loadSem
	mapCodeSem      chan struct{}       // semaphore: one module is read into memory at a time

	mu               sync.RWMutex // guards revisions and closed
	revisions        map[perigee.RevisionID]*revision
	closed           bool
	inFlightRequests sync.WaitGroup // in-flight requests; call Add with mu held
}

// New opens the cache directory and starts wazero. Several Runtimes, in one or more processes, may share a directory
// and its compiled code. The first to open it removes incomplete code and code from other engine versions, and records
// a crash for any module whose load was interrupted (see crashLoopBreaker).
func New(c Config) (*Runtime, error) {
	if err := c.setDefaults(); err != nil {
		return nil, err
	}

	// The node can still forward requests, store data and run containers.
	if err := machine.CheckCPU(); err != nil {
		c.Logger.Warn("WebAssembly functions cannot run here", "err", err)
	}

	for _, sub := range []string{codeDir, moduleDir, compileRecordDir, crashRecordDir} {
		if err := os.MkdirAll(filepath.Join(c.Dir, sub), 0o700); err != nil {
			return nil, fmt.Errorf("open the code cache: %w", err)
		}
	}
	if err := os.Chmod(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("open the code cache: %w", err)
	}
	lock, exclusive, err := lockDir(c.Dir)
	if err != nil {
		return nil, err
	}

	r := &Runtime{
		config: c,
		limits: abi.Limits{
			Response:    int64(c.MaxResponse),
			Buffer:      int64(c.MaxBuffer),
			Headers:     maxHeaders,
			HeaderBytes: maxHeaderBytes,
		},
		cacheDirLock: lock,

		crashBreaker:  crashLoopBreaker{dir: filepath.Join(c.Dir, crashRecordDir)},
		compileSem:    make(chan struct{}, 1),
		linkedEngines: linkedEngines{},
		loadSlots:     min(max(1, int64(c.MemoryBudget/memoryPerLoad)), int64(goruntime.GOMAXPROCS(0))),
		mapCodeSem:    make(chan struct{}, 1),
		revisions:     map[perigee.RevisionID]*revision{},
	}
	r.loadSem = semaphore.NewWeighted(r.loadSlots)
	if !c.DisableLimit {
		r.cpuLimiter = newCPULimiter(c.Metrics)
	}

	// An exclusive lock is downgraded only after openEngine has cleaned the directory.
	err = r.openEngine(exclusive)
	if err == nil {
		err = lock.lockShared()
	}
	if err != nil {
		return nil, errors.Join(err, r.closeEngine(context.Background()))
	}
	return r, nil
}

// openEngine starts wazero. It first cleans the directory if no other Runtime is using it.
func (r *Runtime) openEngine(exclusive bool) (err error) {
	code := filepath.Join(r.config.Dir, codeDir)
	if r.wazeroVersionDir, err = wazeroCacheDirName(r.config.Dir); err != nil {
		return err
	}
	if exclusive {
		if err := removeStaleFiles(r.config.Dir, r.wazeroVersionDir); err != nil {
			return fmt.Errorf("clean the code cache: %w", err)
		}
		if err := r.crashBreaker.recordInterruptedLoads(); err != nil {
			return err
		}
	}
	ctx := context.Background()
	taken := r.config.Metrics.memoryBytes
	r.engine, err = sandbox.New(ctx, sandbox.Config{
		Cache:        code,
		Memory:       int64(r.config.MemoryBudget),
		DisableReuse: r.config.DisableReuse,
		Logger:       r.config.Logger,
		Taken:        func(delta int64) { taken.Add(float64(delta)) },
	})
	if err != nil {
		return err
	}
	return errors.Join(wasip1.Instantiate(ctx, r.engine.Wasm()), httpwasm.Instantiate(ctx, r.engine.Wasm()), outbound.Instantiate(ctx, r.engine.Wasm()), wasihttp.Instantiate(ctx, r.engine.Wasm()))
}

// removeStaleFiles removes abandoned staging directories and code from other engine versions.
func removeStaleFiles(dir, codeID string) error {
	stale, err := filepath.Glob(filepath.Join(dir, stagingDirPrefix+"*"))
	if err != nil {
		return err
	}
	engines, err := os.ReadDir(filepath.Join(dir, codeDir))
	if err != nil {
		return err
	}
	for _, e := range engines {
		if e.Name() != codeID {
			stale = append(stale, filepath.Join(dir, codeDir, e.Name()))
		}
	}
	for _, name := range stale {
		err = errors.Join(err, os.RemoveAll(name))
	}
	return err
}

// wazeroCacheDirName returns the name of wazero's version-specific cache directory. wazero has no API for the name, so
// it is read from a temporary cache.
func wazeroCacheDirName(dir string) (name string, err error) {
	probe, err := os.MkdirTemp(dir, stagingDirPrefix)
	if err != nil {
		return "", fmt.Errorf("open the code cache: %w", err)
	}
	defer os.RemoveAll(probe)
	if err := sandbox.MakeCache(probe); err != nil {
		return "", err
	}
	dirs, err := os.ReadDir(probe)
	if err != nil || len(dirs) != 1 {
		return "", fmt.Errorf("open the code cache: wazero created %d cache directories, expected 1: %w", len(dirs), err)
	}
	return dirs[0].Name(), nil
}

// Loaded returns the revisions that can be invoked, sorted.
func (r *Runtime) Loaded() []perigee.RevisionID {
	r.mu.RLock()
	defer r.mu.RUnlock()
	ids := make([]perigee.RevisionID, 0, len(r.revisions))
	for id := range r.revisions {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// Stats returns a revision's load, or false if it is not loaded. While requests are queuing for the CPU, the reported
// capacity is reduced to the number of running requests.
func (r *Runtime) Stats(id perigee.RevisionID) (perigee.Load, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	rev, ok := r.revisions[id]
	if !ok {
		return perigee.Load{}, false
	}
	load := perigee.Load{InFlight: rev.inFlight.Load(), Slots: rev.reportedCapacity}
	if r.cpuLimiter != nil {
		if busy, saturated := r.cpuLimiter.saturation(rev.function); saturated {
			load.Slots = min(load.Slots, int32(max(1, busy)))
		}
	}
	return load, true
}

// Close rejects new requests, waits for in-flight requests until ctx is done, and closes the engine.
func (r *Runtime) Close(ctx context.Context) error {
	r.mu.Lock()
	r.closed = true
	for id, rev := range r.revisions {
		delete(r.revisions, id)
		rev.unref()
	}
	r.mu.Unlock()
	r.endResidents()
	done := make(chan struct{})
	go func() {
		r.inFlightRequests.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		return fmt.Errorf("close runtime: requests are still running: %w", context.Cause(ctx))
	}
	return r.closeEngine(ctx)
}

// closeEngine closes the engine and unlocks the directory. It is safe to call after openEngine has failed.
func (r *Runtime) closeEngine(ctx context.Context) (err error) {
	if r.engine != nil {
		err = r.engine.Close(ctx)
	}
	return errors.Join(err, r.cacheDirLock.unlock())
}
