package runtime

import (
	"context"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/internal/wasmbin"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/cgi"
	"github.com/perigee-edge/perigee/runtime/abi/httpwasm"
	"github.com/perigee-edge/perigee/runtime/abi/wasip1"
)

// program holds the hooks that run the guests of one ABI.
type program struct {
	// start initializes a new instance. If the result can be saved as an image, it runs only once.
	start func(ctx context.Context, q *request) error
	// serve handles a request.
	serve func(ctx context.Context, q *request, next http.Handler) error
	// keep saves the host-side state that belongs with the guest's image. It may be nil.
	keep func(q *request) error
	// system adjusts the guest's WASI configuration. It may be nil.
	system func(q *request, c *wasip1.Config)
}

// programs is keyed by Report.ABI.
var programs = map[string]program{
	ABIHTTPWasm:  {start: startHandler, serve: serveHandler, keep: keepFeatures},
	ABICGI:       {start: startCommand, serve: serveCommand, system: commandSystem},
	ABIComponent: {start: startComponent, serve: serveComponent, keep: keepHandles},
}

// Optional exports that run after a guest's start functions. warmUp prepares an image that many requests will use.
// begin, if exported, replaces it for an instance that starts without an image.
const (
	warmUp = "perigee_warm_up"
	begin  = "perigee_begin"
)

func startHandler(ctx context.Context, q *request) error {
	call := httpwasm.NewCall(q.exchange)
	ctx = q.outbound.Context(ctx)
	last := warmUp
	if !q.preparing && q.instance.Function(begin) != nil {
		last = begin
	}
	if err := q.callAll(call.Context(ctx), wasmbin.StartExport, "_initialize", "_start", last); err != nil {
		return err
	}
	q.features = call.Features()
	return nil
}

func keepFeatures(q *request) error {
	q.rev.features = q.features
	return nil
}

func serveHandler(ctx context.Context, q *request, next http.Handler) error {
	call := httpwasm.NewCall(q.exchange)
	call.SetFeatures(q.features)
	return call.Serve(q.outbound.Context(call.Context(ctx)), q.instance.Function, next)
}

// startCommand runs only the module's start section, because a command's main function handles the request.
func startCommand(ctx context.Context, q *request) error { return q.callAll(ctx, wasmbin.StartExport) }

func serveCommand(ctx context.Context, q *request, _ http.Handler) error {
	return q.command.Serve(q.outbound.Context(ctx), q.instance.Function(cgi.Start))
}

// commandSystem passes the request to a CGI command through its environment and standard streams.
func commandSystem(q *request, c *wasip1.Config) {
	q.command = cgi.New(q.exchange)
	q.idle = q.command.Idle
	c.Env = q.command.Env(q.rev.env)
	c.Stdin = awaitReader{q.exchange, q.command.Stdin()}
	c.Stdout = awaitWriter{q.exchange, q.command.Stdout()}
	c.Stderr = q.command.Stderr()
}

// awaitReader releases the guest's CPU slot during each read.
type awaitReader struct {
	exchange *abi.Exchange
	in       io.Reader
}

func (r awaitReader) Read(p []byte) (n int, err error) {
	r.exchange.Await(func() { n, err = r.in.Read(p) })
	return n, err
}

// awaitWriter releases the guest's CPU slot during each write.
type awaitWriter struct {
	exchange *abi.Exchange
	out      io.Writer
}

func (w awaitWriter) Write(p []byte) (n int, err error) {
	w.exchange.Await(func() { n, err = w.out.Write(p) })
	return n, err
}

// callAll calls the named exports in order, skipping those that do not exist.
func (q *request) callAll(ctx context.Context, names ...string) error {
	for _, name := range names {
		if f := q.instance.Function(name); f != nil {
			if _, err := f.Call(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}
