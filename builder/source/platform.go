package source

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/runtime/lang"
)

// Platform adapts the bundler to a JavaScript project that was written for another platform.
type Platform struct {
	Modules []string       // names of modules in js/platform to evaluate before the program
	Data    map[string]any // values that those modules import as perigee:data/NAME; a missing one is {}

	// Functions replaces the single entry file unless it is nil. The program then maps each path to its exports, and
	// one of Modules routes requests to them.
	Functions []string

	// HandlerPackage is set if the entry file exports a server build instead of a handler. The createRequestHandler of
	// this package converts it, as in React Router.
	HandlerPackage string

	// Supplied has the files whose default exports are bindings, by name. They are evaluated between Modules and the program.
	Supplied map[string]string

	Preloads []string // import paths of the modules that run before the program, as with `node --require`
	Args     []string // the program's arguments in process.argv

	Define, Alias     map[string]string // as in esbuild
	TSConfig          string
	Node              bool // resolve packages as Node.js does, without waiting for the program to show that it needs this
	KeepNames         bool
	HasWranglerConfig bool   // the project has a wrangler configuration
	Rules             []Rule // the first match applies
}

// Rule makes matching files importable as text or as an ArrayBuffer.
type Rule struct {
	Glob   string
	Binary bool
}

// ruleIndex tells the loader which rule an import has matched.
type ruleIndex int

const dataNamespace = "perigee:data"

const serverBuildProgram = `import * as build from %s;
import { createRequestHandler } from %s;
const handle = createRequestHandler(build, 'production');
const program = { default: { fetch: (request) => handle(request) } };
`

// importProgram returns the statements that bind the variable "program".
func (p *Platform) importProgram(file string) string {
	text := p.importSupplied() + p.importPreloads(file)
	if p.HandlerPackage != "" {
		return text + fmt.Sprintf(serverBuildProgram, quoteJS("./"+file), quoteJS(p.HandlerPackage))
	}
	if p.Functions == nil {
		return text + fmt.Sprintf("import * as program from %s;\n", quoteJS("./"+file))
	}
	text += "const program = {};\n"
	for i, file := range p.Functions {
		text += fmt.Sprintf("import * as m%d from %s;\nprogram[%s] = m%[1]d;\n", i, quoteJS("./"+file), quoteJS(file))
	}
	return text
}

// modulePaths returns the embedded files of Modules.
func (p *Platform) modulePaths() (paths []string) {
	for _, name := range p.Modules {
		paths = append(paths, "js/platform/"+name+".ts")
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// setup applies the options to a build in dir.
func (p *Platform) setup(b esbuild.PluginBuild, dir string) {
	o := b.InitialOptions
	maps.Copy(o.Define, p.Define)
	o.Alias, o.Tsconfig, o.KeepNames = p.Alias, p.TSConfig, o.KeepNames || p.KeepNames

	p.setupSupplied(b, dir)
	p.setupArguments(b, dir)
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^perigee:data/`}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		return esbuild.OnResolveResult{Path: strings.TrimPrefix(a.Path, dataNamespace+"/"), Namespace: dataNamespace}, nil
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: dataNamespace}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		value, ok := p.Data[a.Path]
		if !ok {
			value = struct{}{}
		}
		text, err := json.Marshal(value)
		return esbuild.OnLoadResult{Contents: new(string(text)), Loader: esbuild.LoaderJSON}, err
	})
	// Wrangler applies a rule to the path as the import spells it, and its * also matches slashes.
	for i, rule := range p.Rules {
		filter := "^" + strings.ReplaceAll(regexp.QuoteMeta(rule.Glob), `\*`, ".*") + "$"
		b.OnResolve(esbuild.OnResolveOptions{Filter: filter, Namespace: "file"}, func(a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, err error) {
			if a.PluginData != nil {
				return r, nil
			}
			if found := resolveDefault(b, a); found.Namespace == "file" {
				r.Path, r.PluginData = found.Path, ruleIndex(i)
			}
			return r, nil
		})
	}
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: "file"}, func(a esbuild.OnLoadArgs) (r esbuild.OnLoadResult, err error) {
		name := filepath.ToSlash(strings.TrimPrefix(a.Path, dir+string(filepath.Separator)))
		i := slices.IndexFunc(p.Rules, func(rule Rule) bool {
			ok, _ := doublestar.Match("**/"+strings.TrimPrefix(rule.Glob, "./"), name) // an invalid pattern matches nothing
			return ok
		})
		if byImport, ok := a.PluginData.(ruleIndex); ok {
			i = int(byImport)
		}
		if i < 0 {
			return r, nil
		}
		content, err := os.ReadFile(a.Path)
		if !p.Rules[i].Binary {
			return esbuild.OnLoadResult{Contents: new(string(content)), Loader: esbuild.LoaderText}, err
		}
		text := fmt.Sprintf("import { fromBase64 } from 'perigee:js/platform/bytes.ts';\nexport default fromBase64(%q).buffer;\n", base64.StdEncoding.EncodeToString(content))
		return esbuild.OnLoadResult{Contents: &text, Loader: esbuild.LoaderJS}, err
	})
}

// ContainsWord reports whether the JavaScript of the project or of its packages contains a word.
func (p *Program) ContainsWord(word string) bool {
	return containsWord(programText(p.unadaptedScript), word)
}

// AnswersServiceCalls reports whether the program has the receiving side of service bindings.
func (p *Program) AnswersServiceCalls() bool { return p.hasModule("js/platform/callee.ts") }

// BindingDeclarations returns the TypeScript declarations of the bindings and handlers, in the namespace Perigee.
func BindingDeclarations() string {
	text, _ := lang.JavaScript.ReadFile("js/platform/api.d.ts") // reading an embedded file cannot fail
	return string(text)
}

var mainModuleCheckPattern = regexp.MustCompile(`\b__require\.main ===? module\d*\b`)

// rewriteMainModuleChecks makes the tests for "this is the main module" true in the entry file's part of a bundled script. The
// replacement keeps all positions, so the source map stays valid.
func rewriteMainModuleChecks(script []byte, entry string) {
	for section := range bytes.SplitSeq(script, []byte("\n\n// ")) {
		if bytes.HasPrefix(section, []byte(entry+"\n")) {
			for _, match := range mainModuleCheckPattern.FindAll(section, -1) {
				copy(match, fmt.Sprintf("%-*s", len(match), "true"))
			}
		}
	}
}
