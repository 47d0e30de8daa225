package source

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// Code for several runtimes hides a built-in module from its bundler, and usually ignores a failure:
//
//	const name = 'cloudflare' + ':workers'
//	const { env } = await import(name)
//
// The engine cannot load modules, so the bundle gets the built-in ones that such a file names. In a Node.js program, import()
// goes through require instead (computed.go).

const computedImportModule = "js/platform/computed-import.ts"

var (
	computedImportPattern = regexp.MustCompile(`import\([^"')]`)
	builtinNamePattern    = regexp.MustCompile(`["\x60]((?:cloudflare|node):[\w/]+)["\x60]`)
)

// addComputedImports records the built-in modules that a program may import by a computed name, and reports whether it has any.
func (p *resolver) addComputedImports(program *Program) bool {
	for _, code := range p.fileSections(program) {
		if !computedImportPattern.Match(code) {
			continue
		}
		joined := bytes.ReplaceAll(code, []byte(`" + "`), nil)
		for _, m := range builtinNamePattern.FindAllSubmatch(joined, -1) {
			if name := string(m[1]); isSupportedBuiltin(name) && !slices.Contains(p.computedImports, name) {
				p.computedImports = append(p.computedImports, name)
			}
		}
	}
	return len(p.computedImports) > 0
}

func isSupportedBuiltin(specifier string) bool {
	scheme, name, _ := strings.Cut(specifier, ":")
	if scheme == "node" {
		return slices.Contains(nodeBuiltinModules, name) && findEmbedded("js/node/"+name, "modules/npm/"+name) != ""
	}
	return findEmbedded("js/cloudflare/"+name) != ""
}

// setupComputedImports generates the table of computedImportModule, and has esbuild mark the calls for linkComputedImports.
func (p *resolver) setupComputedImports(b esbuild.PluginBuild) {
	if len(p.computedImports) == 0 {
		return
	}
	b.InitialOptions.Supported["dynamic-import"] = false
	generateModule(b, "perigee-imports", func() (string, error) {
		text := "export default new Map([\n"
		for _, name := range p.computedImports {
			text += fmt.Sprintf("[%q, () => import(%[1]q)],\n", name)
			if name == "cloudflare:workers" { // It answers service calls, for which it must register during startup.
				text = "import 'perigee:js/cloudflare/workers.ts';\n" + text
			}
		}
		return text + "]);", nil
	})
}

// esbuild writes these two texts in place of "import(". If the call has comments, a parenthesis and the comments are between them.
const (
	loweredImportStart = "Promise.resolve().then(() => "
	loweredImportEnd   = "__toESM(__require("
)

var loweredImportPattern = regexp.MustCompile(regexp.QuoteMeta(loweredImportStart) +
	`(\((?:\s|//.*\n|/\*(?:[^*]|\*+[^*/])*\*+/)*)?` + regexp.QuoteMeta(loweredImportEnd))

// linkComputedImports redirects the calls to computedImportModule. It keeps all positions, so the source map stays valid.
func linkComputedImports(script []byte) []byte {
	return loweredImportPattern.ReplaceAll(script, fmt.Appendf(nil, "%-*s${1}%-*s", len(loweredImportStart), "perigeeImport(", len(loweredImportEnd), "(("))
}
