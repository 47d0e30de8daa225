package source

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// replacedOnV8 maps the embedded modules that depend on the WebAssembly engine to their replacements in js/v8. A key of the form
// "IMPORTER MODULE" applies to one importer. All other modules, and thus the bindings, are the same on both engines.
var replacedOnV8 = map[string]string{
	"platform/d1-connection":        "d1",
	"platform/namespaces host":      "object-ids",
	"platform/object":               "unneeded",
	"platform/object-fetch":         "object-fetch",
	"platform/redirect":             "messages",
	"platform/service-session host": "unneeded",
	"rpc/blobs":                     "blobs",
	"runtime/async-context":         "run",
	"runtime/background":            "run",
	"runtime/channel":               "channel",
	"runtime/console":               "console",
	"runtime/dispatch":              "run",
	"runtime/env":                   "env",
	"runtime/exchange":              "fetch",
	"runtime/mailbox":               "channel",
	"runtime/rehearsal":             "unneeded",
	"runtime/transport":             "fetch",
	"runtime/untraced":              "unneeded",
	"web/client-signal":             "client-signal",
	"web/fetch":                     "fetch",
	"web/headers":                   "messages",
	"web/request":                   "messages",
	"web/response":                  "messages",
	"web/stack-trace":               "unneeded",
	"web/streams":                   "unneeded",
	"web/with-content":              "messages",
}

// omittedOnV8 lists the Platform.Modules whose behaviour workerd has by itself, or that only run in Durable Objects.
var omittedOnV8 = []string{"js/platform/status-text.ts", "js/platform/websocket-fetch.ts", "js/platform/workflow-objects.ts"}

// awsXMLError identifies the XML parser of the AWS SDK, even in minified code. It needs DOMParser, which workerd lacks.
// Other programs do not get that global, because their packages may rely on its absence.
const awsXMLError = "DOMParser XML parsing error"

// v8Bundler bundles a program a second time, for workerd. Its Durable Objects and commands run from the first bundle.
type v8Bundler struct {
	*resolver

	mu    sync.Mutex // guards files, because esbuild resolves concurrently
	files map[string][]byte
}

// checkV8Layout rejects the kinds of project that only WebAssembly can run.
func checkV8Layout(o Options) error {
	switch {
	case slices.Contains(o.Platform.Modules, "lambda"), slices.Contains(o.Platform.Modules, "vercel"):
		return errors.New(`runtime = "v8" needs a fetch handler, and cannot run a project for Lambda or Vercel: remove the line from perigee.toml`)
	case len(o.Include) > 0:
		return errors.New(`a program with runtime = "v8" cannot read the files of include: import them, or remove one of the two lines from perigee.toml`)
	}
	return nil
}

// FitsV8 reports whether a program that was bundled for WebAssembly could move to V8.
func (p *Program) FitsV8(o Options, c *Compatibility) bool {
	_, flagErr := c.settings(nil)
	return !p.needsNodeHost && !p.needsDeno() && flagErr == nil && checkV8Layout(o) == nil
}

// needsDeno ignores packages, because many use the APIs of Deno only where they exist.
func (p *Program) needsDeno() bool { return p.ownCodeHasWord("perigeeDeno") }

// addV8 adds the folder engine.V8Dir to a program.
func (p *resolver) addV8(program *Program, file string, o Options) error {
	if err := checkV8Layout(o); err != nil {
		return err
	}

	warnings := p.v8Warnings(program)
	program.Notes = append(program.Notes, warnings...)

	sourcesContent := esbuild.SourcesContentExclude
	if o.Inspect {
		sourcesContent = esbuild.SourcesContentInclude
	}

	v := &v8Bundler{resolver: p, files: map[string][]byte{}}
	r := buildKeepingBarrels(esbuild.BuildOptions{
		Stdin:          &esbuild.StdinOptions{Contents: v.entryModule(program, file, o), ResolveDir: p.dir, Sourcefile: entryModuleName},
		AbsWorkingDir:  p.dir,
		Outfile:        filepath.Join(p.dir, scriptName),
		Bundle:         true,
		Format:         esbuild.FormatESModule,
		Target:         esbuild.ES2024,
		Conditions:     []string{"workerd", "worker", "module"},
		Define:         map[string]string{"process.env.NODE_ENV": `"production"`, "Bun.serve": "perigeeServe"},
		JSX:            esbuild.JSXAutomatic,
		Sourcemap:      esbuild.SourceMapExternal,
		SourcesContent: sourcesContent,
		LegalComments:  esbuild.LegalCommentsNone,
		Loader:         fileLoaders,
		LogLevel:       esbuild.LogLevelSilent,
		Plugins:        []esbuild.Plugin{{Name: "perigee", Setup: v.setup}},
	})
	if len(r.Errors) > 0 {
		// A failed build prints no notes, but these may name its cause.
		lines := append([]string{bundlingError(p.dir, r.Errors).Error()}, warnings...)
		return errors.New(strings.Join(lines, "\n"))
	}

	output := map[string][]byte{}
	for _, f := range r.OutputFiles {
		output[filepath.Base(f.Path)] = f.Contents
	}
	script, err := restoreNames(output[scriptName], output[sourceMapName], nil)
	if err != nil {
		return err
	}
	positions, err := shiftSourceMap(output[sourceMapName], 0)
	if err != nil {
		return err
	}

	maps.Copy(program.Files, v.files)
	program.Files[path.Join(engine.V8Dir, scriptName)] = script
	program.Files[path.Join(engine.V8Dir, sourceMapName)] = positions
	program.Files[engine.V8SettingsFile], err = o.V8.settings(script)
	if err != nil || !o.Inspect {
		return err
	}

	comment, err := debuggerSourceMap(output[sourceMapName], p.dir)
	program.Files[path.Join(engine.V8Dir, scriptName)] = append(script, comment...)
	return err
}

// v8Warnings names the parts of a program that fail on V8 with obscure errors. It may work without them, so they are no errors.
func (p *resolver) v8Warnings(program *Program) (warnings []string) {
	if p.preferNodePackageBuilds {
		warnings = append(warnings, `V8 runs no Node.js server: unless the program exports a fetch handler, remove runtime = "v8", or use a container`)
	}
	if program.hasPasswordAddon() {
		warnings = append(warnings, `V8 cannot load the native packages bcrypt and argon2: use bcryptjs or @noble/hashes, or remove runtime = "v8"`)
	}
	return warnings
}

func (v *v8Bundler) entryModule(program *Program, file string, o Options) string {
	text := "import { serve } from 'perigee:js/v8/serve.ts';\n"
	for _, module := range v.platform.modulePaths() {
		if !slices.Contains(omittedOnV8, module) {
			text += fmt.Sprintf("import %s;\n", quoteJS("perigee:"+module))
		}
	}
	if program.hasModule(computedRequireModule) {
		text += "import 'perigee:js/v8/node-user-agent.ts';\n"
	}

	code := programText(program.Files[scriptName])
	if containsWord(code, awsXMLError) {
		text += "import 'perigee:js/node/internal/domparser.ts';\n"
	}
	if containsWord(code, "WebSocket") {
		text += "import 'perigee:js/v8/websocket-options.ts';\n"
	}
	return text + fmt.Sprintf("%sexport default await serve(program, %s);\n", v.platform.importProgram(file), quoteJS(file))
}

func (v *v8Bundler) setup(b esbuild.PluginBuild) {
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: "file"}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		return esbuild.OnLoadResult{}, v.checkInsideProject(a.Path)
	})
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^\.\.?/`, Namespace: embeddedNamespace}, replaceForV8)
	setupWorkerdModules(b)
	setupUndiciForV8(b)

	// A rule of the project may declare a .wasm file as data, so the platform comes first.
	v.platform.setup(b, v.dir)
	b.OnResolve(esbuild.OnResolveOptions{Filter: `\.wasm(\?module)?$`}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		return v.addWasm(b, a)
	})
	setupEmbedded(b)
	v.deno.setup(b)
}

// replaceForV8 applies replacedOnV8. A replacement may import its original.
func replaceForV8(a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, _ error) {
	shorten := func(file string) string { return strings.TrimSuffix(strings.TrimPrefix(file, "js/"), ".ts") }
	importer, module := shorten(a.Importer), shorten(path.Join(path.Dir(a.Importer), a.Path))

	for _, key := range []string{module, importer + " " + module} {
		if name, ok := replacedOnV8[key]; ok && importer != "v8/"+name {
			r.Path, r.Namespace = "js/v8/"+name+".ts", embeddedNamespace
		}
	}
	return r, nil
}

// setupWorkerdModules leaves the modules of Node.js, and those of Cloudflare that involve no binding, to workerd.
func setupWorkerdModules(b esbuild.PluginBuild) {
	const requiredNamespace = "workerd"

	b.OnResolve(esbuild.OnResolveOptions{Filter: `^(workerd:workers|cloudflare:(sockets|node))$`}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		return esbuild.OnResolveResult{Path: strings.Replace(a.Path, "workerd:", "cloudflare:", 1), External: true}, nil
	})

	b.OnResolve(esbuild.OnResolveOptions{Filter: `^(node:.*|` + strings.Join(nodeBuiltinModules, "|") + `)$`}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		// tsconfig.json may map a name such as "constants" to a file of the project.
		found, err := resolveNode(b, a)
		isOwnFile := found.Namespace == "file" && !inNodeModules(found.Path)
		if a.PluginData != nil || isOwnFile {
			return found, err
		}

		name := "node:" + strings.TrimPrefix(a.Path, "node:")
		if a.Kind == esbuild.ResolveJSRequireCall {
			return esbuild.OnResolveResult{Path: name, Namespace: requiredNamespace}, nil
		}
		return esbuild.OnResolveResult{Path: name, External: true, SideEffects: esbuild.SideEffectsFalse}, nil
	})

	// An import would load the module at every start, whether or not the program reaches the call.
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: requiredNamespace}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		text := fmt.Sprintf("import { getBuiltinModule } from 'node:process';\nmodule.exports = getBuiltinModule(%s);\n", quoteJS(a.Path))
		return esbuild.OnLoadResult{Contents: &text}, nil
	})
}

// addWasm keeps a WebAssembly module as a file of its own, because workerd compiles none at run time.
func (v *v8Bundler) addWasm(b esbuild.PluginBuild, a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, _ error) {
	if a.PluginData != nil {
		return r, nil
	}
	found := resolveDefault(b, a)
	if filepath.Ext(found.Path) != ".wasm" {
		return r, nil
	}

	if err := v.checkInsideProject(found.Path); err != nil {
		return r, err
	}
	content, err := os.ReadFile(found.Path)
	if err != nil {
		return r, err
	}

	name := fmt.Sprintf("%.12x.wasm", sha256.Sum256(content))
	v.mu.Lock()
	defer v.mu.Unlock()
	v.files[path.Join(engine.V8Dir, name)] = content
	return esbuild.OnResolveResult{Path: "./" + name, External: true}, nil
}
