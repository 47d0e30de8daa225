package runtime

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/cgi"
	"github.com/perigee-edge/perigee/runtime/abi/httpwasm"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/sqlfile"
	"github.com/perigee-edge/perigee/runtime/sandbox"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Spec describes a revision to Load.
type Spec struct {
	Function string            // function name, for logs and its share of the CPU time
	Wasm     []byte            // the module; not retained
	Program  *Program          // source code for a language engine; replaces Wasm if set
	Digest   perigee.Digest    // bundle digest, for logs
	Files    fs.FS             // optional files, mounted read-only at "/" and read concurrently
	Limits   perigee.Limits    // zero Memory means the default; zero Timeout, Fuel and Concurrency mean unlimited
	Env      map[string]string // the guest's environment
	Secrets  *strings.Replacer // removes the secrets in Env from log lines; nil if there are none
	Args     []string          // a module's command-line arguments, after the function's name
	Warm     []string          // warm-up paths for a module or component, or for a Program that was bundled without any
	Outbound http.RoundTripper // authorizes and sends outbound requests; nil denies them
	Dial     tcp.Dialer        // authorizes and opens TCP connections; nil denies them
	Resolve  tcp.Resolver      // answers the DNS queries of a Program; nil refuses them

	Databases *sqlfile.Databases  // the replicated databases that a Program opens as files; nil means none
	Objects   mailbox.Objects     // the Durable Objects that a Program may call; nil means none
	Stores    wasihttp.StoreNames // the stores that a component opens by label

	// Isolation controls which state requests share. With "request" or "", they share nothing. With "image", they share
	// only random values generated during startup. With "fresh", the guest is restarted for each request. With
	// "shared", instances are reused without being reset. With "server" and "single", one instance serves all requests
	// concurrently. When it is stopped, that of "server" has more time to finish them, because its successor may run beside it.
	Isolation string

	// Patient lets a request whose context has no deadline wait until that context is canceled. Limits.Timeout then limits the
	// CPU time of the request, or of an event. Limits.Timeout still limits background work and, unless it is the default, the startup.
	Patient bool

	command *Command // set by RunCommand
	private bool     // a copy for WarmAdvice, which logs nothing
}

func (s *Spec) hasFilesOrArgs() bool {
	var files []fs.DirEntry
	if s.Files != nil {
		files, _ = fs.ReadDir(s.Files, ".") // A function without files may have no root.
	}
	return len(files) > 0 || len(s.Args) > 0
}

// Line is a line of guest output, sanitized for display in a terminal.
type Line struct {
	Time     time.Time
	Level    slog.Level
	Function string
	Revision perigee.RevisionID
	Request  string // request ID, or "" during startup
	Text     string
	Within   string // the group of regions that the line must not leave, if its object or database has a jurisdiction
	Trace    string // trace ID, or "" unless the request is sampled
	Host     string // the request's host, which the receiver of the line adds
}

// revision is a loaded revision. It is asleep while its compiled code is not mapped.
type revision struct {
	id                        perigee.RevisionID
	function                  string
	hooks                     abiHooks
	httpWasmFeatures          uint32           // http-wasm features that the guest enabled during startup
	startup                   startupResources // those of the image
	module                    *sandbox.Module
	hasBackgroundWork         atomic.Bool      // the guest may keep running after Invoke returns
	survivesDisconnect        bool             // every request runs on after a disconnect; see disconnect.go
	watchesClient             bool             // a request may ask for that
	mayShareStartupRandomness bool             // requests may share random values from startup
	randStates                goRandStateAddrs // addresses of Go's random number generators in the memory image
	compileRecord             compileRecord
	linkedEngine              *wasmbin.Rewritten // nil unless the module is a language engine; keeps it in Runtime.linkedEngines
	env                       map[string]string
	environ                   []string // env as NAME=value strings
	args                      []string // a module's command line
	command                   *Command // nil unless the revision is loaded for one command
	outboundTransport         http.RoundTripper
	dial                      tcp.Dialer
	resolve                   tcp.Resolver
	files                     fs.FS
	databases                 *sqlfile.Databases
	program                   *Program      // nil unless the module is a language engine
	timeout                   time.Duration // 0 means no timeout
	fuelLimit                 uint64        // 0 means no limit
	maxConcurrent             int32         // limit on concurrent requests
	reportedCapacity          int32         // capacity reported by Stats, in concurrent requests
	logger                    *slog.Logger
	logRate                   *abi.LogRate
	onLogLine                 func(abi.Line) // receives guest log lines; may be nil

	discardedWarmUp   *warmUpFault    // why the guest skips its warm-up requests; nil = it does not
	discardedSettling bool            // the module skips beforeSnapshotExport
	warmUps           []warmUpResult  // those in the image, until checkWarmUps has seen them
	earlierSeeds      map[uint64]bool // see markConstantSeeds; nil before the first start

	clockPausedAt time.Time     // see startuptimers.go
	revealsTimers bool          // the module has awaitTimerExport
	pendingTimer  time.Duration // the time until the first timer that the startup has left; 0 = none

	resetFault         string       // see ResetFault
	lostTimersLoggedAt atomic.Int64 // Unix nanoseconds

	discardedPreload string // why the program skips its optional startup work; "" = it does not
	utf8Headers      bool   // the program's header values are UTF-8
	primed           bool   // see wasihttp.Call.Prime
	startupWarning   string // a warning for the function's author, or ""
	runsCommand      bool   // the program has accepted the command

	spec    Spec // without Wasm
	advisor warmAdvisor

	timersSetAt    time.Time              // when the startup of a server left timers in its image; zero = it left none
	topLevelDraws  wasihttp.TopLevelDraws // those in the image of a program, unless isolation = "image" accepts them
	runsJavaScript bool
	lengthUse      cgi.LengthUse // only for ABICGI

	takesEvents   bool          // the guest can run as a resident instance
	single        bool          // isolation = "single" or "server"
	residentBytes atomic.Int64  // memory of its resident instances and sockets
	objectStarts  chan struct{} // semaphore; see concurrentObjectStarts

	alarmInstances      atomic.Int32  // see urgentAlarmInstances
	connectionInstances atomic.Int32  // resident instances that end with their only request or socket
	handshakeQueue      chan struct{} // semaphore; held by the first of the handshakes that wait for memory

	residentStartMu sync.Mutex // held while a resident instance with a key is looked up or started

	inFlight         atomic.Int32
	refs             atomic.Int32 // one reference while loaded plus one per request; releasing the last closes the module
	lastRequestNanos atomic.Int64 // time of the last request in Unix nanoseconds

	memoryRefusals    atomic.Int64 // see MemoryUse
	lastMemoryRefusal atomic.Pointer[time.Time]

	codeMappingMu sync.Mutex // serializes changes to codeUnmapped
	codeUnmapped  atomic.Bool
}

// maxInFlight limits concurrent requests when limits.concurrency is unset. The memory budget is usually reached first;
// this limit bounds the remaining per-request overhead.
const maxInFlight = 10_000

// Load maps a revision's compiled code and initializes the guest. It first compiles the module if the cached code is
// missing, corrupt or from another engine version. Loading a loaded revision does nothing. The error is an *ErrRefused,
// ErrQuarantined or a local failure.
func (r *Runtime) Load(ctx context.Context, id perigee.RevisionID, spec Spec) error {
	if r.isLoaded(id) {
		return nil
	}
	return r.loadAndRegister(ctx, id, spec, false)
}

// Reload is like Load, but replaces a loaded revision, for example to change its environment. In-flight requests are
// not affected.
func (r *Runtime) Reload(ctx context.Context, id perigee.RevisionID, spec Spec) error {
	return r.loadAndRegister(ctx, id, spec, true)
}

func (r *Runtime) loadAndRegister(ctx context.Context, id perigee.RevisionID, spec Spec, replace bool) error {
	if spec.Limits.Memory == 0 {
		spec.Limits.Memory = perigee.DefaultMemory
	}
	start := time.Now()
	rev, err := r.buildRevision(ctx, id, spec)
	if err != nil {
		return fmt.Errorf("load %s %s: %w", spec.Function, id, err)
	}
	r.mu.Lock()
	old, ok := r.revisions[id]
	if (ok && !replace) || r.closed {
		r.mu.Unlock()
		rev.unref()
		return nil
	}
	r.revisions[id] = rev
	r.config.Metrics.loadedRevisions.Set(float64(len(r.revisions)))
	r.mu.Unlock()
	if ok {
		r.stopResidents(old)
		old.unref()
	}
	r.config.Logger.Info("revision loaded", "function", spec.Function, "digest", spec.Digest, "dur", time.Since(start))
	r.unmapIdleRevisions()
	return nil
}

// buildRevision builds and initializes a revision without registering it.
func (r *Runtime) buildRevision(ctx context.Context, id perigee.RevisionID, spec Spec) (*revision, error) {
	rec, err := r.compiledModuleFor(ctx, &spec)
	if err != nil {
		return nil, err
	}

	if rec.Report.MemoryMin > spec.Limits.Memory {
		return nil, &ErrRefused{Rule: "memory",
			Detail: fmt.Sprintf("the module starts with %s of memory, but limits.memory is %s; raise the limit", rec.Report.MemoryMin, spec.Limits.Memory)}
	}
	if rec.Report.ABI == ABIComponent && spec.Program == nil && spec.Isolation == "shared" {
		return nil, &ErrRefused{Rule: "isolation", Detail: `the function is a component, whose instances serve one request each; set isolation = "request"`}
	}
	if rec.Report.ABI == ABICGI && len(spec.Warm) > 0 {
		return nil, &ErrRefused{Rule: "warm", Detail: "the function is a CGI program, which restarts for each request; remove the key warm"}
	}

	spec.Env = withGoMemoryLimit(spec, rec)
	rev := r.newRevision(id, spec, rec)
	if rec.Report.ABI == ABICGI {
		rev.lengthUse = cgi.LengthUseOf(spec.Wasm, spec.hasFilesOrArgs())
	}
	if err := r.initRevision(ctx, rev, spec.Wasm, sandboxOptions(spec, rec)); err != nil {
		return nil, err
	}
	if err := rev.checkSingle(); err != nil {
		rev.module.Close()
		return nil, err
	}
	return rev, nil
}

// newRevision returns a revision with one reference, whose code is not mapped yet.
func (r *Runtime) newRevision(id perigee.RevisionID, spec Spec, rec compileRecord) *revision {
	rev := &revision{
		id:                id,
		function:          spec.Function,
		compileRecord:     rec,
		hooks:             hooksByABI[rec.Report.ABI],
		env:               spec.Env,
		environ:           sortedEnviron(spec.Env),
		files:             spec.Files,
		program:           spec.Program,
		runsJavaScript:    runsJavaScript(spec, rec),
		outboundTransport: spec.Outbound,
		dial:              spec.Dial,
		resolve:           spec.Resolve,
		timeout:           time.Duration(spec.Limits.Timeout),
		fuelLimit:         spec.Limits.Fuel,
		maxConcurrent:     int32(spec.Limits.Concurrency),
		reportedCapacity:  int32(spec.Limits.Concurrency),
		logger:            r.config.Logger.With("function", spec.Function, "revision", id),
		logRate:           abi.NewLogRate(),
		args:              append([]string{spec.Function}, spec.Args...),
		command:           spec.command,
		databases:         spec.Databases,
		objectStarts:      make(chan struct{}, concurrentObjectStarts),
		handshakeQueue:    make(chan struct{}, 1),
	}
	rev.spec = spec
	rev.spec.Wasm = nil // the module is compiled, so its bytes need not stay in memory

	if spec.private {
		rev.logger = slog.New(slog.DiscardHandler)
	}
	rev.onLogLine = r.lineReceiver(rev, "")

	if rev.maxConcurrent == 0 {
		rev.maxConcurrent, rev.reportedCapacity = maxInFlight, int32(r.config.Slots)
	}

	// With these settings, random values from startup do not prevent a memory image; see checkStartupRandomness.
	switch spec.Isolation {
	case "image":
		rev.mayShareStartupRandomness = true
	case "single", "server":
		// A revision that is loaded for one command is not the function's single instance.
		rev.single = spec.command == nil
	}

	// A module declares background work by this import. Otherwise, the first request that has such work sets the flag.
	rev.hasBackgroundWork.Store(rev.isStandaloneComponent() || slices.Contains(rec.Report.Imports, httpwasm.Extension+"."+httpwasm.WaitUntil))
	rev.refs.Store(1)
	rev.lastRequestNanos.Store(time.Now().UnixNano())
	return rev
}

func sandboxOptions(spec Spec, rec compileRecord) sandbox.Options {
	options := sandbox.Options{Memory: int64(spec.Limits.Memory), Function: spec.Function}
	if spec.Program != nil {
		options.LanguageEngine = rec.Module.String()
		// An interpreter has large frames. With this allowance, the JavaScript engine reaches its own recursion limit
		// first and throws an exception that the program can catch.
		options.ExtraDepth = wasmbin.MaxDepth
		if slices.Contains(rec.Report.Imports, wasihttp.HostExchangeImport) {
			options.ExtraDepth = 8 * wasmbin.MaxDepth // CPython's evaluation loop is one very large function.
		}
	}

	if runsJavaScript(spec, rec) {
		options.OnGrowth = paceAfterGrowth
	}

	switch spec.Isolation {
	case "fresh":
		options.Isolation = sandbox.Fresh
	case "shared":
		options.Isolation = sandbox.Shared
	}
	return options
}

// initRevision maps a revision's code and initializes the guest. If the process crashes meanwhile, the breaker
// attributes the crash to the module.
func (r *Runtime) initRevision(ctx context.Context, rev *revision, wasm []byte, o sandbox.Options) error {
	slots := int64(1)
	if r.crashBreaker.hasCrashed(rev.compileRecord.Module) {
		slots = r.loadSlots // It loads alone, so that another crash is not attributed to others too.
	}
	if r.loadSem.Acquire(ctx, slots) != nil {
		return fmt.Errorf("wait for other revisions to load: %w", context.Cause(ctx))
	}
	defer r.loadSem.Release(slots)

	if err := r.crashBreaker.beginLoad(rev.compileRecord.Module); err != nil {
		return err
	}
	defer r.crashBreaker.endLoad(rev.compileRecord.Module)
	if err := r.mapCode(ctx, rev, wasm, o); err != nil {
		return err
	}
	if rev.program == nil {
		r.storeFunctionNames(rev.compileRecord, wasm)
	}

	err := r.prepareBestImage(ctx, rev) // other revisions can map their code meanwhile
	if err == nil {
		mapCode := func(to *revision) error { return r.mapCode(ctx, to, wasm, o) }
		if fault := r.checkWarmUps(ctx, rev, mapCode); fault != nil {
			rev.discardImage(fault)
			if err := mapCode(rev); err != nil {
				return err
			}
			err = r.prepareBestImage(ctx, rev)
		}
	}

	// A module can run without an image, but a language engine cannot. After a temporary failure, a later load may
	// still get the image.
	temporary := ctx.Err() != nil || errors.Is(err, errStartupStarved)
	if err != nil && (rev.program != nil || temporary) {
		rev.module.Close()
		return err
	}
	r.inspectTimers(ctx, rev)
	return nil
}

// mapCode creates a revision's sandbox module from cached code. wazero silently compiles on a cache miss, which must
// not happen in this process, so ensureCompiled must have verified the cache entry.
func (r *Runtime) mapCode(ctx context.Context, rev *revision, wasm []byte, o sandbox.Options) error {
	done, err := acquireSemaphore(ctx, r.mapCodeSem)
	if err != nil {
		return err
	}
	defer done()
	start := time.Now()
	var module *wasmbin.Rewritten // has the same cache key as in the compiler process
	if rev.program == nil {
		module, err = r.instrumentModule(rev.compileRecord, wasm)
	} else {
		module, err = r.linkedEngineFor(ctx, rev, wasm)
		rev.linkedEngine = module
	}
	if err != nil {
		return asRefusedError(err)
	}
	_, watchesClient := module.Export(watchesClientExport)
	rev.survivesDisconnect = watchesClient || rev.isStandaloneComponent()
	_, rev.revealsTimers = module.Export(awaitTimerExport)
	_, rev.takesEvents = module.Export(residentExport)
	if err := r.storeSkeleton(rev.compileRecord, module.Skeleton); err != nil {
		return err
	}
	if rev.module, err = r.engine.Load(ctx, module, o); err != nil {
		return err
	}
	if err := r.checkCodeFile(rev.compileRecord); err != nil { // if the cached file was just removed, wazero has compiled stubs that only trap
		rev.module.Close()
		return err
	}
	r.config.Metrics.loadSeconds.Observe(time.Since(start).Seconds())
	return nil
}

// acquireSemaphore acquires a semaphore and returns a function that releases it.
func acquireSemaphore(ctx context.Context, sem chan struct{}) (done func(), err error) {
	select {
	case sem <- struct{}{}:
		return func() { <-sem }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for other revisions to load: %w", context.Cause(ctx))
	}
}

func (r *Runtime) isLoaded(id perigee.RevisionID) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	_, ok := r.revisions[id]
	return ok
}

// sortedEnviron converts env to sorted NAME=value strings.
func sortedEnviron(env map[string]string) []string {
	out := make([]string, 0, len(env))
	for _, k := range slices.Sorted(maps.Keys(env)) {
		out = append(out, k+"="+env[k])
	}
	return out
}

// Unload removes a revision. In-flight requests are not affected.
func (r *Runtime) Unload(id perigee.RevisionID) {
	r.mu.Lock()
	rev, ok := r.revisions[id]
	delete(r.revisions, id)
	r.config.Metrics.loadedRevisions.Set(float64(len(r.revisions)))
	r.mu.Unlock()
	if ok {
		r.stopResidents(rev)
		rev.unref()
		r.config.Logger.Info("revision unloaded", "function", rev.function)
	}
}

// unref releases a reference and closes the module if it was the last one.
func (rev *revision) unref() {
	if rev.refs.Add(-1) == 0 && rev.module != nil {
		rev.module.Close()
	}
}

// lineReceiver returns the function that passes a guest's log lines to Config.Lines, or nil.
func (r *Runtime) lineReceiver(rev *revision, within string) func(abi.Line) {
	if rev.spec.private || r.config.Lines == nil {
		return nil
	}
	return func(l abi.Line) {
		r.config.Lines(Line{l.Time, l.Level, rev.function, rev.id, l.Request, l.Text, within, l.Trace, ""})
	}
}
