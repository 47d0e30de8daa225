package pipeline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
	"github.com/perigee-edge/perigee/runtime/snapshot"
)

// BuildComponent builds a portable wasi:http component from a JavaScript or TypeScript file.
func BuildComponent(ctx context.Context, file string, stderr io.Writer) ([]byte, error) {
	p, err := source.Bundle(ProjectDir(file), filepath.Base(file), source.Options{})
	if err != nil {
		return nil, err
	}
	for _, limitation := range p.PortableLimitations() {
		fmt.Fprintln(stderr, "warning: in a portable component,", limitation)
	}
	e, err := engine.PortableJavaScript()
	if err != nil {
		return nil, err
	}
	files := engine.InMemoryFS(p.Files)
	output := &strings.Builder{}
	wasm, err := snapshot.Take(ctx, e, engine.WithGeneratedFiles(files, nil), output)
	places := engine.SourceMapper(files)
	for line := range strings.Lines(output.String()) {
		fmt.Fprint(stderr, places(line))
	}
	if ctx.Err() != nil {
		return nil, errors.New("interrupted")
	}
	return wasm, err
}
