// Package pipeline runs the steps that turn a project into a bundle: the build command, packing, compiling Python to
// bytecode and checking the module. It also builds portable components. It is the only builder package that runs guest
// code, which it does in a runtime of its own.
package pipeline

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee/internal/builder/project"
	"github.com/perigee-edge/perigee/internal/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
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
	if build && p.Manifest.Build != "" {
		if err := runBuild(ctx, p.Dir, p.Manifest.Build, stderr); err != nil {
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

func runBuild(ctx context.Context, dir, command string, stderr io.Writer) error {
	c := exec.CommandContext(ctx, "sh", "-c", command)
	c.Dir, c.Stdout, c.Stderr = dir, suggest.Verbatim(stderr), suggest.Verbatim(stderr)
	c.WaitDelay = time.Second // child processes may keep the output pipes open
	err := c.Run()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("build %s: %q: %w", dir, command, err)
	}
	return nil
}

// ProjectDir returns the directory that a command's DIR or FILE argument is in.
func ProjectDir(path string) string {
	if project.IsSourceFile(path) {
		return filepath.Dir(path)
	}
	return path
}
