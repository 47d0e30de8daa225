package process

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// maxTailBytes limits the output that the error of a failed start quotes.
const maxTailBytes = 3 << 10

// output passes an instance's output to the function's log, within the same rate limit as for WebAssembly.
type output struct {
	pool *pool
	echo io.Writer // the standard error of a command, which also gets the reports; may be nil

	mu   sync.Mutex // guards the fields below
	log  *abi.Log
	tail []byte // the latest lines, each after a line break
}

func newOutput(p *pool) *output {
	logger := p.executor.cfg.Logger.With("function", p.manifest.Name, "revision", p.spec.Revision.ID)
	o := &output{pool: p, log: abi.NewLog(logger, p.logRate, new(atomic.Int64))}
	o.log.Secrets = p.spec.Secrets
	if a := p.spec.Attribution; a != nil {
		o.log.Translate = a.Translate
	}
	o.setRequest("", "")
	return o
}

// setRequest attributes the following lines to a request.
func (o *output) setRequest(id, trace string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.setRequestLocked(id, trace)
}

func (o *output) setRequestLocked(id, trace string) {
	o.log.Tag(id, o.keepLocked)
	o.log.Trace = trace
}

func (o *output) keepLocked(l abi.Line) {
	o.tail = append(append(o.tail, "\n  "...), l.Text...)
	o.tail = o.tail[max(0, len(o.tail)-maxTailBytes):]
	o.pool.executor.cfg.Lines(runtime.Line{
		Time:     l.Time,
		Level:    l.Level,
		Function: o.pool.manifest.Name,
		Revision: o.pool.spec.Revision.ID,
		Request:  l.Request,
		Trace:    l.Trace,
		Text:     l.Text,
	})
}

// report logs a message of the node about the instance.
func (o *output) report(text string) {
	if o.echo != nil {
		fmt.Fprintln(o.echo, "perigee:", text)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.log.Renew()
	for line := range strings.Lines(text) {
		o.log.Line(slog.LevelError, []byte(line))
	}
}

// flush logs the unterminated lines.
func (o *output) flush() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.log.Close()
}

// lastLines returns the end of the output, indented, with a line break before each line.
func (o *output) lastLines() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.log.Close()
	text := strings.ToValidUTF8(string(o.tail), "")
	return text[max(0, strings.IndexByte(text, '\n')):]
}

// stream returns the writer for standard output (INFO) or standard error (WARN).
func (o *output) stream(level slog.Level) io.Writer {
	s := outputStream{o, o.log.Stream(level)}
	if o.pool.spec.Attribution != nil {
		return &taggedStream{outputStream: s}
	}
	return s
}

type outputStream struct {
	output *output
	lines  *abi.Stream
}

func (s outputStream) Write(p []byte) (int, error) {
	s.output.mu.Lock()
	defer s.output.mu.Unlock()
	s.output.log.Renew()
	return s.lines.Write(p)
}

// startError is the failure of an instance that never became ready.
type startError struct {
	cause  error
	output string // see output.lastLines; only the function's author may see it
}

func (e *startError) Error() string {
	if e.output == "" {
		return Reason(e)
	}
	return Reason(e) + ". Its last output:" + e.output
}

func (e *startError) Unwrap() error { return e.cause }

// FailedToStart reports whether err is the fault of a program that never became ready, and not that of the node.
func FailedToStart(err error) bool {
	_, failed := errors.AsType[*startError](err)
	return failed && !errors.Is(err, sandbox.ErrUnavailable)
}

// StartOutput returns the cause and the last output of a start that has failed, or "" for any other error.
func StartOutput(err error) string {
	if start, ok := errors.AsType[*startError](err); ok && start.output != "" {
		return Reason(start.cause) + ". Its last output:" + start.output
	}
	return ""
}

// Reason describes a failure without the instance's output.
func Reason(err error) string {
	if start, ok := errors.AsType[*startError](err); ok {
		return "failed to start: " + Reason(start.cause)
	}
	if guest, ok := err.(*runtime.GuestError); ok {
		return guest.Detail
	}
	return err.Error()
}

// asGuestError converts the failure of an instance to that of a request.
func asGuestError(err error) error {
	kind := runtime.GuestTrap
	if guest, ok := errors.AsType[*runtime.GuestError](err); ok {
		kind = guest.Kind
	}
	return &runtime.GuestError{Kind: kind, Detail: Reason(err)}
}
