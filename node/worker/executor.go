package worker

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/host/mailbox"
	"github.com/perigee-edge/perigee/runtime"
)

// executor runs revisions. The Replicator decides which ones are stored and loaded, and reaches their code only through
// this interface. Its methods have the meaning and the errors of those of runtime.Runtime.
type executor interface {
	// Prepare checks a revision and does the work that makes a later Load fast. It needs no variables or transports.
	Prepare(ctx context.Context, spec *runtime.Spec) error
	// Load returns once the revision can serve requests.
	Load(ctx context.Context, id perigee.RevisionID, spec runtime.Spec) error
	Reload(ctx context.Context, id perigee.RevisionID, spec runtime.Spec) error
	// Unload and Stats are called with the Replicator's lock held, and also for revisions that are not loaded.
	Unload(id perigee.RevisionID)
	Stats(id perigee.RevisionID) (load perigee.Load, loaded bool)
	StartWarning(id perigee.RevisionID) string

	Invoke(ctx context.Context, id perigee.RevisionID, w http.ResponseWriter, r *http.Request, next http.Handler) (runtime.Usage, error)
	RunObject(ctx context.Context, id perigee.RevisionID, o *mailbox.Object) error
	RunCommand(ctx context.Context, id perigee.RevisionID, spec runtime.Spec, c runtime.Command) (status int, _ runtime.Usage, _ error)
}

// wasmExecutor runs WebAssembly modules and source programs.
type wasmExecutor struct{ *runtime.Runtime }

// Prepare compiles a revision's module or language engine.
func (e wasmExecutor) Prepare(ctx context.Context, spec *runtime.Spec) error {
	if spec.Program != nil {
		return e.AdmitProgram(ctx, spec.Digest, spec.Program)
	}
	_, err := e.Admit(ctx, spec.Digest, spec.Wasm)
	return err
}
