package main

import (
	"context"
	"fmt"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
)

// plainWazero runs a guest in plain wazero, with no protection against infinite loops.
type plainWazero struct {
	runtime        wazero.Runtime
	code           wazero.CompiledModule
	buffer         guestBufferAddress
	sharedInstance api.Module              // nil unless all requests share one instance
	exports        map[string]api.Function // cached exports, because each lookup allocates a new stack
}

// newPlainWazero compiles a module. If shared is true, it also creates the instance that serves all requests.
func newPlainWazero(ctx context.Context, wasm []byte, shared bool) (_ *plainWazero, err error) {
	s := &plainWazero{runtime: wazero.NewRuntimeWithConfig(ctx, wazero.NewRuntimeConfigCompiler())}
	defer func() {
		if err != nil {
			s.close()
		}
	}()
	if _, err := wasi_snapshot_preview1.Instantiate(ctx, s.runtime); err != nil {
		return nil, err
	}
	if s.code, err = s.runtime.CompileModule(ctx, wasm); err != nil {
		return nil, err
	}
	if shared {
		if s.sharedInstance, err = s.newInstance(ctx); err != nil {
			return nil, err
		}
		s.exports = map[string]api.Function{"buffer": s.sharedInstance.ExportedFunction("buffer"), "handle": s.sharedInstance.ExportedFunction("handle")}
	}
	return s, nil
}

func (s *plainWazero) newInstance(ctx context.Context) (api.Module, error) {
	return s.runtime.InstantiateModule(ctx, s.code, wazero.NewModuleConfig().WithName("").WithStartFunctions("_initialize"))
}

func (s *plainWazero) request(in []byte) ([]byte, error) {
	ctx := context.Background()
	if s.sharedInstance != nil {
		return s.buffer.exchange(ctx, func(name string) api.Function { return s.exports[name] }, s.sharedInstance.Memory(), in)
	}
	mod, err := s.newInstance(ctx)
	if err != nil {
		return nil, err
	}
	defer mod.Close(ctx)
	return s.buffer.exchange(ctx, mod.ExportedFunction, mod.Memory(), in)
}

func (s *plainWazero) close() { _ = s.runtime.Close(context.Background()) }

// guestBufferAddress is the address of a guest's I/O buffer, or 0 before the first request.
type guestBufferAddress uint32

// exchange passes a request to the guest and returns its response.
func (b *guestBufferAddress) exchange(ctx context.Context, function func(name string) api.Function, memory api.Memory, in []byte) ([]byte, error) {
	if *b == 0 {
		at, err := function("buffer").Call(ctx)
		if err != nil {
			return nil, err
		}
		*b = guestBufferAddress(at[0])
	}
	memory.Write(uint32(*b), in)
	n, err := function("handle").Call(ctx, uint64(len(in)))
	if err != nil {
		return nil, err
	}
	out, ok := memory.Read(uint32(*b), uint32(n[0]))
	if !ok {
		return nil, fmt.Errorf("response of %d bytes at address %d is out of bounds", n[0], *b)
	}
	return append([]byte(nil), out...), nil
}
