package main

import (
	"context"

	"github.com/perigee-edge/perigee/runtime/abi/httpwasm"
	"github.com/perigee-edge/perigee/runtime/abi/wasip1"
	"github.com/perigee-edge/perigee/runtime/sandbox"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// perigeeEngine runs a metered guest with Perigee's sandbox and WASI implementation.
type perigeeEngine struct {
	engine *sandbox.Engine
	module *sandbox.Module
	buffer guestBufferAddress
}

// newPerigeeEngine compiles a module and takes its snapshot. If reuse is true, instances are reset between
// requests. Otherwise each request creates one from the snapshot.
func newPerigeeEngine(ctx context.Context, wasm []byte, isolation sandbox.Isolation, reuse bool) (_ *perigeeEngine, err error) {
	rewritten, err := wasmbin.Rewrite(wasm)
	if err != nil {
		return nil, err
	}
	p := &perigeeEngine{}
	if p.engine, err = sandbox.New(ctx, sandbox.Config{Memory: 1 << 30, DisableReuse: !reuse}); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			p.close()
		}
	}()
	if err := wasip1.Instantiate(ctx, p.engine.Wasm()); err != nil {
		return nil, err
	}
	if err := httpwasm.Instantiate(ctx, p.engine.Wasm()); err != nil {
		return nil, err
	}
	if p.module, err = p.engine.Load(ctx, rewritten, sandbox.Options{Memory: 128 << 20, Isolation: isolation}); err != nil {
		return nil, err
	}
	return p, p.module.Prepare(wasiContext(ctx), func(ctx context.Context, i *sandbox.Instance) error {
		_, err := i.Function("_initialize").Call(ctx)
		return err
	})
}

// wasiContext returns a context with the WASI state for one request.
func wasiContext(ctx context.Context) context.Context {
	return wasip1.New(wasip1.Config{}).Context(ctx)
}

func (p *perigeeEngine) request(in []byte) (out []byte, err error) {
	i, err := p.module.Get()
	if err != nil {
		return nil, err
	}
	defer func() { i.End(err == nil) }()
	ctx := i.Begin(wasiContext(context.Background()), 0)
	if err := i.Start(ctx); err != nil {
		return nil, err
	}
	return p.buffer.exchange(ctx, i.Function, i.Memory(), in)
}

// instantiate creates an instance and discards it.
func (p *perigeeEngine) instantiate() error {
	i, err := p.module.Get()
	if err != nil {
		return err
	}
	defer i.End(false)
	return i.Start(i.Begin(wasiContext(context.Background()), 0))
}

func (p *perigeeEngine) close() { _ = p.engine.Close(context.Background()) }
