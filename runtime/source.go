package runtime

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"
	"weak"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Program is source code that a language engine runs. The engine is a component that reads the program during
// initialization. Its memory is then saved as a memory image, like that of any other guest.
type Program struct {
	Files     fs.FS                                 // source.js and its supporting files
	Engine    perigee.Digest                        // digest of the engine component
	Component func(context.Context) ([]byte, error) // fetches the engine if it has to be compiled or linked
	Places    func(line string) string              // applies the source map to a log line; may be nil
	Modified  time.Time                             // the modification time of its files, from which web frameworks derive ETags
}

// AdmitProgram is like Admit, for source code that runs on a language engine.
func (r *Runtime) AdmitProgram(ctx context.Context, d perigee.Digest, p *Program) error {
	if _, err := r.compiledModuleFor(ctx, &Spec{Digest: d, Program: p}); err != nil {
		return fmt.Errorf("admit %s: %w", d.Short(), err)
	}
	return nil
}

// sourceDir is the program's mount point in the guest, and engineArguments is the engine's command line.
const (
	sourceDir       = "app"
	engineArguments = "--strip-path-prefix /app/ /app/source.js"
)

// sourceFS is a file system with a program in sourceDir.
type sourceFS struct{ files, source fs.FS }

// Open implements fs.FS.
func (f sourceFS) Open(name string) (fs.File, error) {
	if name == sourceDir || (name == "." && f.files == nil) {
		return f.source.Open(".")
	}
	if below, ok := strings.CutPrefix(name, sourceDir+"/"); ok {
		return f.source.Open(below)
	}
	if f.files == nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return f.files.Open(name)
}

// captureOutput appends the program's startup log lines to output.
func (q *invocation) captureOutput(output *[]string) {
	q.exchange.Log.Tag("", func(l abi.Line) {
		*output = append(*output, l.Text)
		if q.rev.onLogLine != nil {
			q.rev.onLogLine(l)
		}
	})
}

// startupError builds the error for a program that failed to start. It prefers the program's output, which is more
// useful than the engine's trap.
func (q *invocation) startupError(err error, output []string) error {
	var guest *GuestError
	if !errors.As(err, &guest) {
		return err
	}
	detail := guest.Detail
	var places []string
	if again := slices.IndexFunc(output, func(line string) bool { return strings.HasPrefix(line, "Additionally, some promises") }); again > 0 {
		report := output[again+1:]
		output, places = output[:again], describeRejection(output[again-1], report)
		if strings.HasSuffix(output[again-1], neverListened) {
			places = describeFirstRejection(report)
		}
	}
	if limit := q.rev.startupLimit(); guest.Kind == GuestDeadline {
		detail += fmt.Sprintf("; its CPU time and its own waits may add up to %g s: do less in top-level code", limit.Seconds())
		if limit < programInitTimeout {
			detail += `, or set limits.timeout = "1m"`
		}
		output = append([]string{detail}, output...) // first, because the end of a long output is cut off
	}
	if len(output) > 0 {
		detail = strings.Join(output, "\n")
	}
	if q.component != nil && q.component.Startup().PendingModule != "" && !slices.ContainsFunc(places, isFrame) {
		places = append(places, framePrefix+"the top-level code of "+q.component.Startup().PendingModule)
	}
	return &ErrRefused{Rule: "start", Detail: strings.Join(append([]string{detail}, places...), "\n")}
}

// checkTopLevelFinished refuses a JavaScript program that is stuck in a top-level await, because it would fail every request.
func (q *invocation) checkTopLevelFinished() error {
	if q.component == nil {
		return nil
	}
	startup := q.component.Startup()
	if startup.PendingModule == "" || startup.Deferred || startup.RunsCommand {
		return nil
	}
	return &ErrRefused{Rule: "start", Detail: "a top-level await does not finish during startup, which waits at most 2 s for timers: " +
		"await the promise in the handler instead\n" + framePrefix + "the top-level code of " + startup.PendingModule}
}

const (
	framePrefix      = "    at "
	maxStartupFrames = 10
)

func isFrame(line string) bool { return strings.HasPrefix(line, framePrefix) }

// neverListened ends the error of a server whose top-level code has not failed itself (runtime/lang/js/platform/entry.ts).
const neverListened = "has ended without starting its server"

const rejectionPrefix = "Promise rejected but never handled: "

// describeFirstRejection returns the error that has ended an asynchronous main function, if the engine's report has one.
func describeFirstRejection(report []string) []string {
	isRejection := func(line string) bool { return strings.HasPrefix(line, rejectionPrefix) }
	first := slices.IndexFunc(report, isRejection)
	if first < 0 {
		return nil
	}
	length := slices.IndexFunc(report[first+1:], isRejection)
	if length < 0 { // the last one is the startup's own
		return nil
	}

	cause := "unhandled rejection: " + strings.TrimPrefix(report[first], rejectionPrefix)
	return append([]string{cause}, describeRejection("", report[first+1:][:length])...)
}

// describeRejection returns what the JavaScript engine's summary of a startup error lacks: the program's stack frames, and
// the contents of a thrown object. The engine prints those when it repeats the error as an unhandled rejection.
func describeRejection(summary string, report []string) (lines []string) {
	for _, line := range report {
		if value, ok := strings.CutPrefix(line, rejectionPrefix); ok {
			lines = nil // The program may have left other rejections. The one that ends its start is the last.
			if strings.HasSuffix(summary, "[object Object]") {
				lines = []string{"the thrown value is " + value}
			}
		}

		_, place, found := strings.Cut(line, "@")
		isFrame := found && strings.HasPrefix(line, "  ")
		isInternal := strings.HasPrefix(place, "perigee:") || strings.HasPrefix(place, "source.js")
		if isFrame && !isInternal && len(lines) < maxStartupFrames {
			lines = append(lines, framePrefix+place)
		}
	}
	return lines
}

// compiledModuleFor returns the compileRecord of a revision's module. It fetches a language engine into spec.Wasm only
// if the engine has to be compiled.
func (r *Runtime) compiledModuleFor(ctx context.Context, spec *Spec) (rec compileRecord, err error) {
	if p := spec.Program; p != nil {
		r.moduleBundles.add(p.Engine, spec.Digest)
		if rec, err = r.readVerifiedCompileRecord(p.Engine); err == nil {
			return rec, nil
		}
		if spec.Wasm, err = p.Component(ctx); err != nil {
			return rec, err
		}
	}
	return r.ensureCompiled(ctx, spec.Digest, spec.Wasm)
}

// linkedEngines holds the language engines that revisions use, so that each is read and kept in memory once.
type linkedEngines map[linkedEngineKey]weak.Pointer[wasmbin.Rewritten]

type linkedEngineKey struct{ module, skeleton perigee.Digest }

// linkedEngineFor returns the language engine of a program. wasm may be nil. The caller must hold mapCodeSem.
func (r *Runtime) linkedEngineFor(ctx context.Context, rev *revision, wasm []byte) (*wasmbin.Rewritten, error) {
	rec := rev.compileRecord
	key := linkedEngineKey{rec.Module, rec.Skeleton}
	if linked := r.linkedEngines[key].Value(); linked != nil {
		return linked, nil
	}
	linked, err := r.readLinkedComponent(rec)
	if err != nil && wasm == nil {
		if wasm, err = rev.program.Component(ctx); err != nil {
			return nil, err
		}
	}
	if linked == nil {
		if linked, err = r.instrumentModule(rec, wasm); err != nil {
			return nil, err
		}
		linked.Wasm = nil // It is compiled already.
	}
	maps.DeleteFunc(r.linkedEngines, func(_ linkedEngineKey, p weak.Pointer[wasmbin.Rewritten]) bool { return p.Value() == nil })
	r.linkedEngines[key] = weak.Make(linked)
	return linked, nil
}
