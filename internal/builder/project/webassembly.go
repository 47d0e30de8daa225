package project

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/internal/builder/advice"
)

// prismaEnginePattern matches the WebAssembly modules of Prisma Client, including those that it embeds in scripts.
var prismaEnginePattern = regexp.MustCompile(`query_(compiler|engine)\w*_bg[\w.]*\.wasm`)

// webAssemblyWarnings names each WebAssembly module among the inputs of a JavaScript program. They are no errors, because a
// program may import a module for a feature that it never uses.
func webAssemblyWarnings(inputs []string) (warnings []string) {
	for _, file := range inputs {
		name, _, _ := strings.Cut(filepath.Base(file), "?") // as in "a.wasm?module"
		switch {
		case prismaEnginePattern.MatchString(name):
			warnings = append(warnings, fmt.Sprintf("Prisma Client cannot run, because %s needs WebAssembly inside JavaScript: set runtime = \"v8\" in perigee.toml, use Drizzle, Kysely or plain SQL, or %s", name, advice.Container))
		case filepath.Ext(name) == ".wasm":
			warnings = append(warnings, fmt.Sprintf("%s cannot run, because JavaScript functions have no WebAssembly, so the code that instantiates it will throw: set runtime = \"v8\" in perigee.toml, use a package in plain JavaScript, or %s", name, advice.Container))
		}
	}
	return warnings
}
