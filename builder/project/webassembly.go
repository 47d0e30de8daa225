package project

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/builder/advice"
)

// prismaEnginePattern matches the WebAssembly modules of Prisma Client, including those that it embeds in scripts.
var prismaEnginePattern = regexp.MustCompile(`query_(compiler|engine)\w*_bg[\w.]*\.wasm`)

// webAssemblyWarnings names each WebAssembly module among the inputs of a JavaScript program. They are no errors, because a
// program may import a module for a feature that it never uses. v8Advice is "" if V8 is no remedy.
func webAssemblyWarnings(inputs []string, v8Advice string) (warnings []string) {
	if v8Advice != "" {
		v8Advice += ", "
	}

	for _, file := range inputs {
		name, _, _ := strings.Cut(filepath.Base(file), "?") // as in "a.wasm?module"
		switch {
		case prismaEnginePattern.MatchString(name):
			warnings = append(warnings, fmt.Sprintf("Prisma Client cannot run, because %s needs WebAssembly inside JavaScript: %suse Drizzle, Kysely or plain SQL, or %s", name, v8Advice, advice.Container))
		case filepath.Ext(name) == ".wasm":
			warnings = append(warnings, fmt.Sprintf("%s cannot run, because JavaScript functions have no WebAssembly, so the code that instantiates it will throw: %suse a package in plain JavaScript, or %s", name, v8Advice, advice.Container))
		}
	}
	return warnings
}
