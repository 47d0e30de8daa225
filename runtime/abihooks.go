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

// abiHooks holds the hooks that run the guests of one ABI.
type abiHooks struct {
	// start initializes a new instance. If the result can be saved as an image, it runs only once.
	start func(ctx context.Context, q *invocation) error
	// serve handles a request.
	serve func(ctx context.Context, q *invocation, next http.Handler) error
	// saveState saves the host-side state that belongs with the guest's image. It may be nil.
	saveState func(q *invocation) error
	// configureWASI adjusts the guest's WASI configuration. It may be nil.
	configureWASI func(q *invocation, c *wasip1.Config)
}

// hooksByABI is keyed by Report.ABI.
var hooksByABI = map[string]abiHooks{
	ABIHTTPWasm:  {start: startHandler, serve: serveHandler, saveState: saveHandlerFeatures},
	ABICGI:       {start: startCommand, serve: serveCommand, configureWASI: configureCommandWASI},
	ABIComponent: {start: startComponent, serve: serveComponent, saveState: saveComponentState},
}

// Optional exports that run after a guest's start functions. warmUpExport prepares an image that many requests will
// use. beginExport, if the guest has it, runs instead for an instance that starts without an image.
const (
	warmUpExport = "perigee_warm_up"
	beginExport  = "perigee_begin"
)

func startHandler(ctx context.Context, q *invocation) error {
	call := httpwasm.NewCall(q.exchange)
	ctx = q.outbound.Context(ctx)
	last := warmUpExport
	if !q.preparing && q.instance.Function(beginExport) != nil {
		last = beginExport
	}
	if err := q.callExports(call.Context(ctx), wasmbin.StartExport, "_initialize", "_start", last); err != nil {
		return err
	}
	q.features = call.Features()
	return nil
}

func saveHandlerFeatures(q *invocation) error {
	q.rev.features = q.features
	return nil
}

func serveHandler(ctx context.Context, q *invocation, next http.Handler) error {
	call := httpwasm.NewCall(q.exchange)
	call.SetFeatures(q.features)
	return call.Serve(q.outbound.Context(call.Context(ctx)), q.instance.Function, next)
}

// startCommand runs only the module's start section, because a command's main function handles the request.
func startCommand(ctx context.Context, q *invocation) error {
	return q.callExports(ctx, wasmbin.StartExport)
}

func serveCommand(ctx context.Context, q *invocation, _ http.Handler) error {
	return q.command.Serve(q.outbound.Context(ctx), q.instance.Function(cgi.Start))
}

// configureCommandWASI passes the request to a CGI command through its environment and standard streams.
func configureCommandWASI(q *invocation, c *wasip1.Config) {
	q.command = cgi.New(q.exchange)
	q.flushResponse = q.command.Idle
	c.Env = q.command.Env(q.rev.env)
	c.Stdin = cpuReleasingReader{q.exchange, q.command.Stdin()}
	c.Stdout = cpuReleasingWriter{q.exchange, q.command.Stdout()}
	c.Stderr = q.command.Stderr()
}

// cpuReleasingReader releases the guest's CPU slot during each read.
type cpuReleasingReader struct {
	exchange *abi.Exchange
	in       io.Reader
}

func (r cpuReleasingReader) Read(p []byte) (n int, err error) {
	r.exchange.Await(func() { n, err = r.in.Read(p) })
	return n, err
}

// cpuReleasingWriter releases the guest's CPU slot during each write.
type cpuReleasingWriter struct {
	exchange *abi.Exchange
	out      io.Writer
}

func (w cpuReleasingWriter) Write(p []byte) (n int, err error) {
	w.exchange.Await(func() { n, err = w.out.Write(p) })
	return n, err
}

// callExports calls the named exports in order, skipping those that do not exist.
func (q *invocation) callExports(ctx context.Context, names ...string) error {
	for _, name := range names {
		if f := q.instance.Function(name); f != nil {
			if _, err := f.Call(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}
