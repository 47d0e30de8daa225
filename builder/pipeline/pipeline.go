// Package pipeline runs the steps that turn a project into a bundle: the build command, packing, compiling Python to
// bytecode and checking the module. It also builds portable components. It is the only builder package that runs guest
// code, which it does in a runtime of its own.
package pipeline

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/runtime"
)

// Build loads, builds, packs and checks a function on the author's machine. If the project could be loaded, it is
// returned even with an error.
func Build(ctx context.Context, path string, o project.Options, build bool, stderr io.Writer) (*project.Project, *bundle.Archive, error) {
	return BuildWith(ctx, path, o, build, stderr, func(program *source.Program) error { return CompilePython(ctx, program, o.Dev, stderr) })
}

// BuildWith is Build with a custom last step for a source program, which may be nil.
func BuildWith(ctx context.Context, path string, o project.Options, build bool, stderr io.Writer, finish func(*source.Program) error) (*project.Project, *bundle.Archive, error) {
	p, err := project.Load(path, o)
	if err != nil {
		return nil, nil, err
	}

	isNested := isInsideBuildScript(p)
	runsScript := build && p.RunsBuildScript() && !isNested
	if runsScript || (o.Dev && !isNested) {
		defer lockProject(ctx, p.Dir)()
	}

	if runsScript || (build && p.Manifest.Build != "") {
		o.BuildStarted = time.Now()
		if err := runBuild(ctx, p, stderr); err != nil {
			return p, nil, err
		}
		if p, err = project.Load(path, o); err != nil { // a framework's build may generate configuration
			return nil, nil, err
		}
	}

	archive, err := p.PackContext(ctx, stderr, finish)
	if err != nil {
		return p, nil, err
	}
	if p.Choice != "" {
		fmt.Fprintln(stderr, p.Choice)
	}
	for _, note := range archive.Notes {
		fmt.Fprintf(stderr, "warning: %s\n", note)
	}
	if p.Manifest.Source != "" || p.Manifest.Container != nil {
		return p, archive, nil
	}
	if _, err := runtime.Check(archive.Wasm); err != nil {
		return p, nil, fmt.Errorf("%s: %w", filepath.Join(p.Dir, p.Manifest.Wasm), err)
	}
	return p, archive, nil
}

// RunBuild runs only the build of a loaded project, and returns when it began. The time is zero if the project's own build
// has called this program.
func RunBuild(ctx context.Context, p *project.Project, stderr io.Writer) (started time.Time, err error) {
	if isInsideBuildScript(p) || (!p.RunsBuildScript() && p.Manifest.Build == "") {
		return time.Time{}, nil
	}

	defer lockProject(ctx, p.Dir)()
	started = time.Now()
	return started, runBuild(ctx, p, stderr)
}

// ProjectDir returns the directory that a command's DIR or FILE argument is in.
func ProjectDir(path string) string {
	if project.IsSourceFile(path) {
		return filepath.Dir(path)
	}
	return path
}
