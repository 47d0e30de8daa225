package runtime

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"

	"github.com/tetratelabs/wazero/sys"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/cgi"
	"github.com/perigee-edge/perigee/runtime/abi/httpwasm"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Command is a program that runs to its end instead of serving a request, such as a database migration.
type Command struct {
	Args           []string // for a module, its arguments; for a Program, the whole command line
	Stdout, Stderr io.Writer
}

func (c *Command) args() []string {
	if c == nil {
		return nil
	}
	return c.Args
}

// commandExport runs the main function of a Go program that package gobuild has adapted.
const commandExport = "perigee_command"

var errNoCommands = errors.New("this revision cannot run commands: they need JavaScript, Python, a Go program with an ordinary main function or a WASI command, deployed with this release's perigee command")

// RunCommand runs a command in an instance of its own and returns its exit status. The revision need not be loaded. Of
// the limits in spec, only Memory applies: the command runs until it ends or ctx is canceled.
func (r *Runtime) RunCommand(ctx context.Context, id perigee.RevisionID, spec Spec, c Command) (status int, usage Usage, err error) {
	r.mu.RLock()
	closed := r.closed
	if !closed {
		r.inFlightRequests.Add(1)
	}
	r.mu.RUnlock()
	if closed {
		return 0, usage, ErrNotLoaded
	}
	defer r.inFlightRequests.Done()

	spec.Args, spec.command, spec.Limits = c.Args, &c, perigee.Limits{Memory: spec.Limits.Memory}
	if spec.Limits.Memory == 0 {
		spec.Limits.Memory = perigee.DefaultMemory
	}
	// A module starts with the network available, as a process would. An engine can only start from an image.
	spec.Isolation, spec.Warm = "fresh", nil
	if spec.Program != nil {
		spec.Isolation = "image"
	}

	rev, err := r.buildRevision(ctx, id, spec)
	if err != nil {
		return 0, usage, err
	}
	defer rev.unref()

	// Wait acquires an instance, and waits briefly if there is no memory for one.
	i, err := rev.module.Wait(ctx, allowPooled)
	if err != nil {
		return 0, usage, err
	}

	// An invocation connects the instance to the log and the network. It needs a request, so it gets a placeholder.
	q := newInvocation(r, rev, i, discardWriter{}, &http.Request{
		Method: http.MethodGet,
		Host:   "localhost",
		URL:    &url.URL{Path: "/"},
		Header: http.Header{},
		Body:   http.NoBody,
	})

	ctx = q.bindContext(i.Begin(ctx, 0)) // 0 means unlimited fuel
	if err = i.Start(ctx); err == nil {
		err = q.runCommand(ctx)
	}

	// A failure after a denied allocation is reported as a lack of memory, not as an exit status.
	if exit, ok := errors.AsType[*sys.ExitError](err); ok && (exit.ExitCode() == 0 || i.Denied() == "") {
		// As with a Unix process, only the low byte of the exit code counts.
		status, err = int(exit.ExitCode()&0xff), nil
	} else if err != nil && err != errNoCommands {
		err = q.classifyError(ctx, err, "")
	}
	return status, q.finishAndRelease(), err
}

func (q *invocation) runCommand(ctx context.Context) error {
	if q.rev.runsCommand {
		if err := serveComponent(ctx, q, nil); err != nil {
			return err
		}
		return errors.New("the program ended without an exit status")
	}
	main := []string{wasmbin.StartExport, cgi.Start}
	switch {
	case q.rev.compileRecord.Report.ABI == ABIHTTPWasm && q.instance.Function(commandExport) != nil:
		main = []string{wasmbin.StartExport, "_initialize", commandExport}
	case q.rev.compileRecord.Report.ABI != ABICGI:
		return errNoCommands
	}
	q.exchange.Phase = abi.Requesting
	return q.callExports(q.outbound.Context(httpwasm.NewCall(q.exchange).Context(ctx)), main...)
}

// writeCommandOutput passes on a write to standard output or standard error. It waits for a slow reader.
func (q *invocation) writeCommandOutput(level slog.Level, p []byte) {
	w := q.rev.command.Stdout
	if level != slog.LevelInfo {
		w = q.rev.command.Stderr
		if translate := q.exchange.Log.Translate; translate != nil && strings.Contains(string(p), "source.js:") {
			var translated []byte
			for line := range strings.Lines(string(p)) {
				text := strings.TrimSuffix(line, "\n")
				if mapped := translate(text); mapped != "" || text == "" { // frames of the runtime are hidden
					translated = append(translated, mapped+line[len(text):]...)
				}
			}
			p = translated
		}
	}
	q.awaitIO(func() { _, _ = w.Write(p) }) // as with a log, a failed write must not affect the guest
}
