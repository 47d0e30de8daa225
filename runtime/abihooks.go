package runtime

import (
	"context"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/cgi"
	"github.com/perigee-edge/perigee/runtime/abi/httpwasm"
	"github.com/perigee-edge/perigee/runtime/abi/wasip1"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// abiHooks holds the hooks that run the guests of one ABI.
type abiHooks struct {
	// start initializes a new instance. If the initialized state can be saved as a memory image, it runs only once.
	start func(ctx context.Context, q *invocation) error
	// serve handles a request.
	serve func(ctx context.Context, q *invocation, next http.Handler) error
	// saveState saves the host-side state that belongs with the memory image of the initialized guest. It may be nil.
	saveState func(q *invocation) error
	// configureWASI adjusts the guest's WASI configuration. It may be nil.
	configureWASI func(q *invocation, c *wasip1.Config)
}

// hooksByABI is keyed by Report.ABI.
var hooksByABI = map[string]abiHooks{
	ABIHTTPWasm:  {start: startHTTPWasmHandler, serve: serveHTTPWasmHandler, saveState: saveHTTPWasmFeatures},
	ABICGI:       {start: startCGICommand, serve: serveCGICommand, configureWASI: configureCommandWASI},
	ABIComponent: {start: startComponent, serve: serveComponent, saveState: saveComponentState},
}

// Optional exports that run after a guest's start functions. warmUpExport runs before the memory image is taken, which
// many requests will start from. startWithoutImageExport runs instead for an instance that starts without an
// image.
const (
	warmUpExport            = "perigee_warm_up"
	startWithoutImageExport = "perigee_begin"
)

func startHTTPWasmHandler(ctx context.Context, q *invocation) error {
	call := httpwasm.NewCall(q.exchange)
	ctx = q.outbound.Context(ctx)
	last := warmUpExport
	if !q.preparingImage && q.instance.Function(startWithoutImageExport) != nil {
		last = startWithoutImageExport
	}
	if err := q.callExports(call.Context(ctx), wasmbin.StartExport, "_initialize", "_start", last); err != nil {
		return err
	}
	q.httpWasmFeatures = call.Features()
	return nil
}

func saveHTTPWasmFeatures(q *invocation) error {
	q.rev.httpWasmFeatures = q.httpWasmFeatures
	return nil
}

func serveHTTPWasmHandler(ctx context.Context, q *invocation, next http.Handler) error {
	if q.resident != nil {
		return serveHTTPWasmResident(ctx, q)
	}
	call := httpwasm.NewCall(q.exchange)
	call.SetFeatures(q.httpWasmFeatures)
	return call.Serve(q.outbound.Context(call.Context(ctx)), q.instance.Function, next)
}

// startCGICommand runs only the module's start section, because a command's main function handles the request.
func startCGICommand(ctx context.Context, q *invocation) error {
	return q.callExports(ctx, wasmbin.StartExport)
}

func serveCGICommand(ctx context.Context, q *invocation, _ http.Handler) error {
	if q.cgiCall.Request.ContentLength < 0 {
		if mayRun, err := q.cgiCall.MeasureBody(q.rev.lengthUse); !mayRun {
			return err
		}
		q.wasiPreview1.SetEnv(q.cgiCall.Env(q.rev.env))
	}
	return q.cgiCall.Serve(q.outbound.Context(ctx), q.instance.Function(cgi.Start))
}

// configureCommandWASI passes the request to a CGI command through its environment and standard streams.
func configureCommandWASI(q *invocation, c *wasip1.Config) {
	q.cgiCall = cgi.New(q.exchange)
	q.flushResponse = q.cgiCall.Idle
	c.Env = q.cgiCall.Env(q.rev.env)
	c.Stdin = cpuReleasingReader{q.exchange, q.cgiCall.Stdin()}
	c.Stdout = cpuReleasingWriter{q.exchange, q.cgiCall.Stdout()}
	c.Stderr = q.cgiCall.Stderr()
}

// cpuReleasingReader releases the guest's CPU slot during each read.
type cpuReleasingReader struct {
	exchange *abi.Exchange
	in       io.Reader
}

func (r cpuReleasingReader) Read(p []byte) (n int, err error) {
	r.exchange.Await(func() { n, err = r.in.Read(p[:min(len(p), abi.MaxAwaitedRead)]) })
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
