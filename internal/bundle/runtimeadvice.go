package bundle

import (
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee"
)

// ContainerAdviceFile is an optional file of a source program. It has one line, which says how to run the project in a container.
const ContainerAdviceFile = "container.txt"

// ContainerAdvice is the remedy for a project whose container needs more than a few known lines.
const ContainerAdvice = "run the app natively with [container] in perigee.toml (docs/write/containers.md)"

// unsupportedPattern matches the errors with which the engines refuse something that another runtime has. An application's own
// "not supported" must not match, and neither must that of a binding, which is the same everywhere.
var unsupportedPattern = regexp.MustCompile(`is not supported.*docs/reference/javascript-compat\.md` +
	`|(node:\S+|Deno\.\w+|native addon, which) is not supported: ` +
	`|WebAssembly"? is not defined` +
	`|docs/reference/python-library\.md|wasi does not support processes`)

// missingOnV8Pattern matches those that need an operating system, or a module of which workerd has only a stub.
var missingOnV8Pattern = regexp.MustCompile(`node:\S+ is not supported|native addon` +
	`|\b(worker_threads|process|tty|readline)\.[\w.]+ is not supported` +
	`|\.(createServer|Server|watch|watchFile) is not supported`)

// IsUnsupported reports whether the text of a failure says that WebAssembly lacks a feature.
func IsUnsupported(failure string) bool {
	// Nodes ask this about every log line, and the pattern is slow.
	for _, word := range []string{"not support", "WebAssembly", "python-library"} {
		if strings.Contains(failure, word) {
			return unsupportedPattern.MatchString(failure)
		}
	}
	return false
}

// RuntimeAdvice returns the step that moves a function to a runtime in which a failure may not occur. That is V8 if it fits, and
// otherwise container, which is the step for a container.
func RuntimeAdvice(m *perigee.Manifest, failure, container string) string {
	edit := V8Advice(m)
	switch {
	case strings.Contains(failure, "Deno.openKv is not supported"): // a container would lose the data with its files
		return ""
	case edit == "" || missingOnV8Pattern.MatchString(failure):
		return container
	case len(m.Objects) > 0:
		return "to run it on V8, except for its Durable Objects, " + edit
	}
	return "to run it on V8, " + edit
}
