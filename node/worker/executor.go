package worker

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/container/process"
	"github.com/perigee-edge/perigee/internal/host/egress"
	"github.com/perigee-edge/perigee/runtime"
)

// executor runs revisions, as WebAssembly or in containers. The Replicator decides which ones are stored and loaded.
// The methods have the meaning and the errors of those of runtime.Runtime.
type executor interface {
	// Prepare checks a revision and does the work that makes a later Load fast. It needs no variables or transports.
	Prepare(ctx context.Context, spec *guestSpec) error
	// Load returns once the revision can serve requests.
	Load(ctx context.Context, spec *guestSpec) error
	Reload(ctx context.Context, spec *guestSpec) error
	// Unload and Stats are called with the Replicator's lock held, and also for revisions that are not loaded.
	Unload(id perigee.RevisionID)
	Stats(id perigee.RevisionID) (load perigee.Load, loaded bool)

	Invoke(ctx context.Context, id perigee.RevisionID, w http.ResponseWriter, r *http.Request, next http.Handler) (runtime.Usage, error)
	RunCommand(ctx context.Context, spec *guestSpec, c runtime.Command) (status int, _ runtime.Usage, _ error)
}

// guestSpec describes a revision to an executor.
type guestSpec struct {
	runtime.Spec
	rev *perigee.Revision

	// Only containers use the fields below.
	processes map[string]bundle.Process
	egress    *egress.Transport
	lazy      bool // see process.Spec
	command   process.CommandOptions
}

// executorOf returns the executor that runs a revision.
func (r *Replicator) executorOf(rev *perigee.Revision) executor {
	if rev.Manifest.Container != nil {
		return r.containers
	}
	return r.wasm
}

// loadOf returns the requests and the capacity of a revision. h is its local state, and may be nil.
func (r *Replicator) loadOf(id perigee.RevisionID, h *localRevision) perigee.Load {
	var e executor = r.wasm
	if h != nil {
		e = r.executorOf(h.rev)
	}
	load, _ := e.Stats(id)
	return load
}

// wasmExecutor runs WebAssembly modules and source programs.
type wasmExecutor struct{ *runtime.Runtime }

// Prepare compiles a revision's module or language engine.
func (e wasmExecutor) Prepare(ctx context.Context, spec *guestSpec) error {
	if spec.Program != nil {
		return e.AdmitProgram(ctx, spec.Digest, spec.Program)
	}
	_, err := e.Admit(ctx, spec.Digest, spec.Wasm)
	return err
}

func (e wasmExecutor) Load(ctx context.Context, spec *guestSpec) error {
	return e.Runtime.Load(ctx, spec.rev.ID, spec.Spec)
}

func (e wasmExecutor) Reload(ctx context.Context, spec *guestSpec) error {
	return e.Runtime.Reload(ctx, spec.rev.ID, spec.Spec)
}

func (e wasmExecutor) RunCommand(ctx context.Context, spec *guestSpec, c runtime.Command) (int, runtime.Usage, error) {
	return e.Runtime.RunCommand(ctx, spec.rev.ID, spec.Spec, c)
}
