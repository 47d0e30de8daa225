package runtime

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/runtime/wasm/component"
)

// Limits of the child process that compiles a module.
const (
	maxModuleBytes = 64 << 20 // maximum module size in bytes

	compilerMaxResidentBytes = raceLimitMultiplier * 1152 << 20 // resident bytes, enforced by the parent
	compilerDataRlimitBytes  = compilerMaxResidentBytes * 5 / 4 // bytes of private writable memory, set by the child as an rlimit
	maxCompilerOutputBytes   = 1 << 20                          // bytes of standard output that the parent keeps

	// cpuLimitMessage is printed by the compiler process when it reaches its CPU time limit.
	cpuLimitMessage = "SIGXCPU: CPU time limit exceeded"

	// wallToCPUTimeRatio is the ratio of the compiler process's wall-clock limit to its CPU time limit. The child runs
	// at low priority on a machine that has other work.
	wallToCPUTimeRatio = 10
)

// ErrUnfinished means that this node aborted a compilation because it took too much time or memory. The module is not
// at fault, since runtime/wasm/wasmbin bounds its cost, so the caller should retry.
var ErrUnfinished = errors.New("compilation was not finished on this node")

// compilerCPUTimeLimit returns the CPU time after which the compiler process is considered stuck. It is many times
// longer than a slow machine needs for a module of that size.
func compilerCPUTimeLimit(size int) time.Duration {
	return raceLimitMultiplier * (3*time.Minute + time.Duration(size>>20)*20*time.Second)
}

// Admit validates a module, compiles it in a child process and caches the code for Load. The digest d only identifies
// the bundle in logs. The cache is keyed by the module's own digest, so a module is compiled once even if several
// bundles contain it. Only one child runs at a time, and other calls wait.
//
// The error is an *ErrRefused if the module is invalid, or a local failure such as ErrUnfinished.
func (r *Runtime) Admit(ctx context.Context, d perigee.Digest, wasm []byte) (Report, error) {
	rec, err := r.ensureCompiled(ctx, d, wasm)
	if err != nil {
		return Report{}, fmt.Errorf("admit %s: %w", d.Short(), err)
	}
	return rec.Report, nil
}

// ensureCompiled returns a module's compileRecord, compiling the module first if necessary.
func (r *Runtime) ensureCompiled(ctx context.Context, d perigee.Digest, wasm []byte) (compileRecord, error) {
	if len(wasm) > maxModuleBytes {
		return compileRecord{}, &ErrRefused{Rule: "max-module", Detail: fmt.Sprintf("the module has %d bytes; at most %d are accepted", len(wasm), maxModuleBytes)}
	}

	if err := machine.CheckCPU(); err != nil {
		return compileRecord{}, err
	}

	module := digest.Sum(wasm)
	r.moduleBundles.add(module, d)
	if rec, err := r.readVerifiedCompileRecord(module); err == nil {
		return rec, nil
	}

	// One module is compiled at a time, by this Runtime and by all others that share its directory.
	select {
	case r.compileSem <- struct{}{}:
		defer func() { <-r.compileSem }()
	case <-ctx.Done():
		return compileRecord{}, fmt.Errorf("wait for other compilations: %w", context.Cause(ctx))
	}
	unlock, err := acquireCompilationLock(ctx, r.config.Dir)
	if err != nil {
		return compileRecord{}, err
	}
	defer unlock()

	rec, err := r.readVerifiedCompileRecord(module) // another caller may have compiled it while we waited
	if err == nil {
		return rec, nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		r.config.Logger.Warn("cached code is unusable, recompiling", "digest", d, "err", err)
	}

	rep, linked, err := checkAndLink(wasm, r.languageEngines.rewrite) // cheap, and rejects most invalid modules without starting a process
	if err != nil {
		r.config.Metrics.recordCompilation("refused", 0)
		return compileRecord{}, err
	}

	// Components that differ only in their data can share compiled code. linked is nil for a core module.
	if linked != nil {
		if rec, ok := r.reuseCompiledCode(module, rep, linked); ok {
			r.storeLinkedComponent(rec, linked)
			return rec, nil
		}
	}

	if linked != nil {
		linked.Wasm = nil // The child links the component again.
	}
	if len(wasm) > maxModuleBytes/4 {
		debug.FreeOSMemory() // Linking leaves several copies behind, and the child needs the memory.
	}

	start := time.Now()
	rec, err = r.compileInChild(ctx, module, wasm)
	var refusal *ErrRefused
	switch {
	case errors.As(err, &refusal):
		r.config.Metrics.recordCompilation("refused", time.Since(start))
	case err != nil:
		r.config.Metrics.recordCompilation("failed", time.Since(start))
	default:
		if linked != nil {
			r.storeLinkedComponent(rec, linked)
		}
		r.config.Metrics.recordCompilation("accepted", time.Since(start))
		r.config.Logger.Info("module admitted", "digest", d, "dur", time.Since(start))
	}
	return rec, err
}

// compilerResult is the result that the compiler process prints as JSON.
type compilerResult struct {
	Engine        string         `json:"engine"`
	Module        perigee.Digest `json:"module"` // digest of the skeleton (the module without its function bodies)
	Report        *Report        `json:"report,omitempty"`
	Refused       *ErrRefused    `json:"refused,omitempty"`
	CompileMillis int64          `json:"compile_ms"`
}

// compileInChild compiles a module in a child process and moves the code into the cache. If the child fails, its output
// is discarded.
func (r *Runtime) compileInChild(ctx context.Context, module perigee.Digest, wasm []byte) (compileRecord, error) {
	staging, err := os.MkdirTemp(r.config.Dir, stagingDirPrefix)
	if err != nil {
		return compileRecord{}, fmt.Errorf("create staging directory: %w", err)
	}
	defer os.RemoveAll(staging)

	var result compilerResult
	for _, threads := range r.compilerAttempts() {
		result, err = r.runCompilerProcess(ctx, staging, wasm, threads)
		if !errors.Is(err, errCompilerOutOfMemory) {
			break
		}
		debug.FreeOSMemory()
	}
	if err != nil {
		return compileRecord{}, err
	}

	if result.Refused != nil {
		return compileRecord{}, result.Refused
	}

	// Config.Admit may name a program on disk that has been replaced since this process started.
	if result.Engine != compilerFingerprint(r.wazeroVersionDir) || result.Report == nil {
		return compileRecord{}, fmt.Errorf("the compiler process uses engine version %s, but this process uses %s: restart the node after an upgrade", result.Engine, compilerFingerprint(r.wazeroVersionDir))
	}

	codeFiles, err := filepath.Glob(filepath.Join(staging, r.wazeroVersionDir, "*"))
	if err != nil || len(codeFiles) != 1 {
		return compileRecord{}, fmt.Errorf("the compiler process produced %d files of compiled code; want 1", len(codeFiles))
	}
	rec := compileRecord{
		Module:    module,
		Engine:    result.Engine,
		Linker:    component.Version,
		CodePath:  r.wazeroVersionDir + "/" + filepath.Base(codeFiles[0]),
		Skeleton:  result.Module,
		Report:    *result.Report,
		CreatedAt: time.Now().UTC(),

		DirectJumps: result.Report.ABI != ABIComponent,
	}
	if rec.CodeDigest, rec.Size, err = digestFile(codeFiles[0]); err != nil {
		return compileRecord{}, err
	}

	r.moduleBundles.mu.Lock()
	defer r.moduleBundles.mu.Unlock()
	target := r.codePath(rec)
	if err := osfile.Rename(codeFiles[0], target); err != nil {
		return compileRecord{}, fmt.Errorf("store compiled code: %w", err)
	}
	if err := osfile.SyncDir(filepath.Dir(target)); err != nil {
		return compileRecord{}, fmt.Errorf("store compiled code: %w", err)
	}

	rec.Report.Compiled, rec.Report.Compile = rec.Size, result.CompileMillis
	if err := r.writeCompileRecord(rec); err != nil {
		return compileRecord{}, err
	}
	r.evictCodeCache(module) // spares this module, which is about to be loaded
	return rec, nil
}

// Reasons for killing the compiler process.
var (
	errCompilerMemoryLimit = errors.New("memory")
	errCompilerWallTimeout = errors.New("wall time")
)

var errCompilerOutOfMemory = fmt.Errorf("%w: the compiler needed more", ErrUnfinished)

// compilerMemory returns the bytes that the compiler process may use now, and the error for exceeding them. At a cgroup's
// limit, the kernel might kill the node too.
func compilerMemory() (int64, error) {
	const margin = 32 << 20 // for the node's growth meanwhile, and the compiler's between two checks
	if unused, limited := machine.Unused(); limited && unused-margin < compilerMaxResidentBytes {
		left := max(0, unused-margin)
		return left, fmt.Errorf("%w than the %d MiB of memory that the node's container or cgroup has left; raise its memory limit", errCompilerOutOfMemory, left>>20)
	}
	return compilerMaxResidentBytes, fmt.Errorf("%w than %d MiB of memory; try again", errCompilerOutOfMemory, compilerMaxResidentBytes>>20)
}

// runCompilerProcess runs the compiler in a child process and returns its result. A module that crashes the compiler is
// rejected.
func (r *Runtime) runCompilerProcess(ctx context.Context, staging string, wasm []byte, threads int) (compilerResult, error) {
	cpuLimit := compilerCPUTimeLimit(len(wasm))
	run, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wall := time.AfterFunc(wallToCPUTimeRatio*cpuLimit, func() { cancel(errCompilerWallTimeout) })
	defer wall.Stop()

	argv := append(append([]string{}, r.config.Admit...), staging)
	cmd := exec.CommandContext(run, argv[0], argv[1:]...)

	// The child does not inherit the node's environment. The race detector would delay its exit by a second.
	cmd.Env = []string{fmt.Sprintf("GOMAXPROCS=%d", threads), "GORACE=atexit_sleep_ms=0"}
	memory, outOfMemory := compilerMemory()

	// The soft limit makes the child collect garbage before watchMemory would kill it.
	cmd.Env = append(cmd.Env, fmt.Sprintf("GOMEMLIMIT=%d", memory*3/4))
	cmd.Stdin = bytes.NewReader(wasm)
	out, stderr := &limitedBuffer{remaining: maxCompilerOutputBytes}, &limitedBuffer{remaining: 4 << 10}
	cmd.Stdout, cmd.Stderr = out, stderr
	cmd.WaitDelay = time.Second
	setProcessGroup(cmd) // lets the child lower the priority of all its threads

	start := time.Now()
	if err := cmd.Start(); err != nil {
		return compilerResult{}, fmt.Errorf("start compiler process: %w", err)
	}
	stop := watchMemory(cmd.Process.Pid, memory, func() { cancel(errCompilerMemoryLimit) })
	err := cmd.Wait()
	stop()

	var result compilerResult
	if err == nil {
		if err := json.Unmarshal(out.b.Bytes(), &result); err != nil {
			return result, fmt.Errorf("decode compiler process output: %w", err)
		}
		return result, nil
	}

	// Rule out every other cause of the failure before blaming the module.
	output := stderr.b.String()
	used := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	switch cause := context.Cause(run); {
	case cause == errCompilerMemoryLimit, strings.Contains(output, "out of memory"), strings.Contains(output, "cannot allocate memory"):
		return result, outOfMemory
	case cause == errCompilerWallTimeout, strings.Contains(output, cpuLimitMessage), used > cpuLimit*9/10: // CPU accounting is coarse
		return result, fmt.Errorf("%w: timed out after %v of CPU time in %v; try again when the machine is less busy",
			ErrUnfinished, used.Round(time.Millisecond), time.Since(start).Round(time.Second))
	case ctx.Err() != nil:
		return result, context.Cause(ctx)
	case cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL: // the OOM killer picks the child first
		return result, fmt.Errorf("%w memory than the machine had free, or someone killed it; free or add memory", errCompilerOutOfMemory)
	case cmd.ProcessState.ExitCode() < 0: // killed by a signal that this process did not send
		return result, fmt.Errorf("the compiler process was killed externally: %w", err)
	}
	return result, &ErrRefused{Rule: "compile", Detail: fmt.Sprintf("the compiler failed (%v): %s", err, firstLine(output))}
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(s), "\n")
	return line
}

// limitedBuffer keeps a limited number of bytes and discards the rest.
type limitedBuffer struct {
	b         bytes.Buffer
	remaining int
}

func (c *limitedBuffer) Write(p []byte) (int, error) {
	keep := min(len(p), c.remaining)
	c.remaining -= keep
	c.b.Write(p[:keep])
	return len(p), nil
}
