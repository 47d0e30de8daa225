package worker

import (
	"cmp"
	"io/fs"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// logTranslator returns the function that rewrites a program's log lines. It applies the source map, and names the runtime that
// has a feature if a line reports its absence. The status quotes such a line if it explains a 500 response.
//
// The advice is no part of the error itself, because a program may send the messages of its errors to visitors.
func logTranslator(m *perigee.Manifest, program fs.FS) func(string) string {
	places := engine.SourceMapper(program)
	container, _ := fs.ReadFile(program, bundle.ContainerAdviceFile) // the file is optional

	return func(line string) string {
		line = places(line)
		if !bundle.IsUnsupported(line) {
			return line
		}

		advice := bundle.RuntimeAdvice(m, line, cmp.Or(string(container), bundle.ContainerAdvice))
		if strings.Contains(line, advice) {
			return line
		}
		return line + "; " + advice
	}
}
