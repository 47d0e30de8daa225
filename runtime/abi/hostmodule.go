package abi

import (
	"context"
	"fmt"
	"strings"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
)

// This file builds the wazero modules from which guests import host functions.

// HostFunction is a host function. The signature "iiI:i" means (i32, i32, i64) -> i32. It receives its arguments on the
// stack and overwrites the first with its result.
type HostFunction interface {
	Import() (name, signature string, call api.GoModuleFunc)
}

// Signatures returns the signatures of functions by their names.
func Signatures[F HostFunction](functions []F) map[string]string {
	out := make(map[string]string, len(functions))
	for _, f := range functions {
		name, signature, _ := f.Import()
		out[name] = signature
	}
	return out
}

// InstantiateHostModule registers a host module, which all guests in r share.
func InstantiateHostModule[F HostFunction](ctx context.Context, r wazero.Runtime, module string, functions []F) error {
	b := r.NewHostModuleBuilder(module)
	for _, f := range functions {
		name, signature, call := f.Import()
		params, results, _ := strings.Cut(signature, ":")
		b.NewFunctionBuilder().WithGoModuleFunction(api.GoModuleFunc(func(ctx context.Context, mod api.Module, stack []uint64) {
			for i := range params {
				if params[i] == 'i' { // the upper 32 bits are undefined
					stack[i] = uint64(uint32(stack[i]))
				}
			}
			call(ctx, mod, stack)
		}), valueTypes(params), valueTypes(results)).Export(name)
	}
	if _, err := b.Instantiate(ctx); err != nil {
		return fmt.Errorf("instantiate %s: %w", module, err)
	}
	return nil
}

func valueTypes(s string) []api.ValueType {
	out := make([]api.ValueType, len(s))
	for i := range s {
		out[i] = api.ValueTypeI32
		if s[i] == 'I' {
			out[i] = api.ValueTypeI64
		}
	}
	return out
}
