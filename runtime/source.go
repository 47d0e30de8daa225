package runtime

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/wasmbin"
	"github.com/perigee-edge/perigee/runtime/abi"
)

// Program is what an engine runs. An engine is a component that reads the program when it is initialized. What it is
// then is kept as an image, as of any other guest.
type Program struct {
	Files     fs.FS                                 // source.js and what it needs
	Engine    perigee.Digest                        // the component's
	Component func(context.Context) ([]byte, error) // the engine, where it does not run yet
	Places    func(line string) string              // makes of a line that it prints what its author understands; nil = nothing else
	Modified  time.Time                             // the modification time of its files, from which web frameworks derive ETags
}

// AdmitProgram is Admit for a function that an engine runs.
func (r *Runtime) AdmitProgram(ctx context.Context, d perigee.Digest, p *Program) error {
	if _, _, err := r.moduleOf(ctx, &Spec{Digest: d, Program: p}); err != nil {
		return fmt.Errorf("admit %s: %w", d.Short(), err)
	}
	return nil
}

// sourceDir is where the engine finds the program, and sourceArguments the line by which it is told.
const (
	sourceDir       = "app"
	sourceArguments = "--strip-path-prefix /app/ /app/source.js"
)

// withSource is a file system with a program in sourceDir.
type withSource struct{ files, source fs.FS }

// Open implements fs.FS.
func (f withSource) Open(name string) (fs.File, error) {
	if name == sourceDir || name == "." && f.files == nil {
		return f.source.Open(".")
	}
	if below, ok := strings.CutPrefix(name, sourceDir+"/"); ok {
		return f.source.Open(below)
	}
	if f.files == nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return f.files.Open(name)
}

// hear has what a program prints while it starts added to said.
func (q *request) hear(said *[]string) {
	q.exchange.Log.Tag("", func(l abi.Line) {
		*said = append(*said, l.Text)
		if q.rev.keep != nil {
			q.rev.keep(l)
		}
	})
}

// unstarted is the error of a program that did not start: what it printed says more than where the engine was.
func (q *request) unstarted(err error, said []string) error {
	var guest *GuestError
	if !errors.As(err, &guest) {
		return err
	}
	detail := guest.Detail
	if again := slices.IndexFunc(said, func(line string) bool { return strings.HasPrefix(line, "Additionally, some promises") }); again > 0 {
		said = said[:again] // the same, as the engine tells it of the module
	}
	if len(said) > 0 {
		detail = strings.Join(said, "\n")
	}
	return &ErrRefused{Rule: "start", Detail: detail}
}

// moduleOf returns the receipt of the module that a revision runs, and an engine as it runs, if that is at hand: where
// it runs another program already, nothing needs to be read and verified again.
func (r *Runtime) moduleOf(ctx context.Context, spec *Spec) (rec receipt, linked *wasmbin.Rewritten, err error) {
	if p := spec.Program; p != nil {
		if rev := r.running(p.Engine); rev != nil {
			return rev.receipt, rev.linked, nil
		}
		if spec.Wasm, err = p.Component(ctx); err != nil {
			return rec, nil, err
		}
	}
	rec, err = r.admitted(ctx, spec.Digest, spec.Wasm)
	return rec, nil, err
}

// running returns a revision that runs on an engine, awake; nil = there is none.
func (r *Runtime) running(engine perigee.Digest) *revision {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, rev := range r.revs {
		if rev.source != nil && rev.source.Engine == engine && !rev.asleep.Load() {
			return rev
		}
	}
	return nil
}
