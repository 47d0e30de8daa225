package worker

import (
	"context"

	"github.com/perigee-edge/perigee/runtime"
)

// compile compiles a revision's module or language engine.
func (r *Replicator) compile(ctx context.Context, spec *runtime.Spec) error {
	if spec.Program != nil {
		return r.runtime.AdmitProgram(ctx, spec.Digest, spec.Program)
	}
	_, err := r.runtime.Admit(ctx, spec.Digest, spec.Wasm)
	return err
}
