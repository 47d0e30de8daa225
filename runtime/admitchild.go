package runtime

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	goruntime "runtime"
	"runtime/debug"
	"time"

	"github.com/tetratelabs/wazero/experimental"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/runtime/sandbox"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// AdmitMain implements the hidden "admit" subcommand, which the node runs as a child process. Its last argument is a
// directory that is empty or does not exist. It reads a module from stdin, sets its own resource limits, validates the
// module, compiles it into the directory and prints the result as JSON. The exit code is 0 if it printed a result, 2
// for a usage error and 1 for other failures. It lowers its own priority, unless the first argument is --foreground.
func AdmitMain(stdin io.Reader, stdout, stderr io.Writer, args []string) int {
	foreground := len(args) > 0 && args[0] == foregroundFlag
	if foreground {
		args = args[1:]
	}
	if len(args) != 1 {
		fmt.Fprintln(stderr, "usage: perigee admit DIR < MODULE  (run by the node; use perigee check)")
		return 2
	}
	defer exitWithParent()()
	wasm, err := io.ReadAll(io.LimitReader(stdin, maxModuleBytes+1))
	if err == nil && len(wasm) > maxModuleBytes {
		err = fmt.Errorf("the module has more than %d bytes", maxModuleBytes)
	}
	if err != nil {
		fmt.Fprintf(stderr, "read module: %v\n", err)
		return 1
	}
	if err := limitOwnResources(compilerDataRlimitBytes, compilerCPUTimeLimit(len(wasm))); err != nil {
		fmt.Fprintf(stderr, "set compiler resource limits: %v\n", err)
		return 1
	}
	if !foreground {
		lowerOwnPriority()
	}
	// Collect garbage more often near the hard limit. The parent may have set a lower one.
	debug.SetMemoryLimit(min(debug.SetMemoryLimit(-1), compilerMaxResidentBytes*3/4))
	v, err := validateAndCompile(wasm, args[0])
	if err == nil {
		err = json.NewEncoder(stdout).Encode(v)
	}
	if err != nil {
		fmt.Fprintf(stderr, "admit: %v\n", err)
		return 1
	}
	return 0
}

// exitWithParent ends this process soon after its parent has died, until stop is called. Otherwise the compiler of a
// killed node would use the CPU for minutes. Linux's parent death signal does not serve here, because it also fires when
// only the parent's thread ends.
func exitWithParent() (stop func()) {
	parent, done := os.Getppid(), make(chan struct{})
	go func() {
		for os.Getppid() == parent {
			select {
			case <-done:
				return
			case <-time.After(100 * time.Millisecond):
			}
		}
		os.Exit(1)
	}()
	return func() { close(done) }
}

// validateAndCompile checks a module and compiles it into a directory.
func validateAndCompile(wasm []byte, dir string) (compilerResult, error) {
	report, module, err := checkAndLink(wasm, linkAndRewrite)
	var refusal *ErrRefused
	if errors.As(err, &refusal) {
		return compilerResult{Refused: refusal}, nil
	}
	if err != nil {
		return compilerResult{}, err
	}
	if module == nil {
		module, err = wasmbin.Rewrite(wasm)
	}
	if errors.As(asRefusedError(err), &refusal) {
		return compilerResult{Refused: refusal}, nil
	}
	module = &wasmbin.Rewritten{Wasm: module.Wasm, Skeleton: module.Skeleton}                 // Release the input and its data segments.
	debug.FreeOSMemory()                                                                      // Otherwise the heap may grow to twice the size that linking needed.
	ctx := experimental.WithCompilationWorkers(context.Background(), goruntime.GOMAXPROCS(0)) // set by the parent
	start := time.Now()
	if err := sandbox.Compile(ctx, dir, module); err != nil {
		return compilerResult{Refused: &ErrRefused{Rule: "compile", Detail: err.Error()}}, nil
	}
	elapsed := time.Since(start)
	dirs, err := os.ReadDir(dir)
	if err != nil || len(dirs) != 1 {
		return compilerResult{}, fmt.Errorf("the compiler created %d cache directories in %s, expected 1", len(dirs), filepath.Base(dir))
	}
	return compilerResult{
		Engine:        compilerFingerprint(dirs[0].Name()),
		Module:        digest.Sum(module.Skeleton),
		Report:        &report,
		CompileMillis: elapsed.Milliseconds(),
	}, nil
}
