package source

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/builder/advice"
)

// nodeBuiltinModules are the built-in modules of Node.js that can be imported without the prefix "node:".
var nodeBuiltinModules = strings.Fields(`assert assert/strict async_hooks buffer child_process cluster console constants crypto
	dgram diagnostics_channel dns dns/promises domain events fs fs/promises http http2 https inspector inspector/promises
	module net os path path/posix path/win32 perf_hooks process punycode querystring readline readline/promises repl stream
	stream/consumers stream/promises stream/web string_decoder timers timers/promises tls trace_events tty url util
	util/types v8 vm wasi worker_threads zlib`)

// unsupportedModuleAdvice suggests what to use in place of an unsupported module.
var unsupportedModuleAdvice = map[string]string{
	"child_process": "to start processes, " + advice.Container,
	"cluster":       "start the server directly, because Perigee already runs requests in parallel",
	"dgram":         "a function can use TCP but not UDP",
	"domain":        "use AsyncLocalStorage from node:async_hooks",
	"http2":         "use fetch or node:http",
	"sqlite":        advice.JavaScriptSQLite,
	"vm":            "use new Function(code) to evaluate code",
}

func unsupportedMessage(name string) string {
	remedy, ok := unsupportedModuleAdvice[name]
	if !ok {
		remedy = "see docs/reference/javascript-compat.md for the available modules, or " + advice.Container
	}
	return fmt.Sprintf("node:%s is not supported: %s", name, remedy)
}

// unsupportedModuleStub exports every name as a function that throws, because packages import many modules that they never
// use. The names come from the prototype, which is the only part that survives esbuild's conversion to an ES module.
const unsupportedModuleStub = `const stub = () => function () { throw new TypeError(%s) };
module.exports = Object.create(new Proxy({}, {
	get: (object, name) => name in object || typeof name === 'symbol' || name === 'then' || name === '__esModule' ? object[name] : stub(),
}));`

// setupNode resolves the built-in modules of Node.js.
func setupNode(b esbuild.PluginBuild) {
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^(node:.*|(` + strings.Join(nodeBuiltinModules, "|") + `)/?)$`}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		return resolveNode(b, a)
	})
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^bun:sqlite$`}, func(a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, _ error) {
		// A dynamic import may be optional, and an alias may replace the module.
		if a.PluginData == nil && a.Kind == esbuild.ResolveJSImportStatement && len(resolveDefault(b, a).Errors) > 0 {
			r.Errors = []esbuild.Message{{Text: "bun:sqlite is not supported: " + advice.JavaScriptSQLite}}
		}
		return r, nil
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: unsupportedNamespace}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		text := fmt.Sprintf(unsupportedModuleStub, quoteJS(unsupportedMessage(a.Path)))
		return esbuild.OnLoadResult{Contents: &text}, nil
	})
	generateModule(b, "perigee-builtins", func() (string, error) {
		text := "export default new Map([\n"
		for _, name := range nodeBuiltinModules {
			text += fmt.Sprintf("[%q, () => require(%q)],\n", name, "node:"+name)
		}
		return text + "]);", nil
	})
}

// generateModule makes the import "NAME:" in an embedded module load the text that generate returns.
func generateModule(b esbuild.PluginBuild, name string, generate func() (string, error)) {
	b.OnResolve(esbuild.OnResolveOptions{Filter: "^" + name + ":$", Namespace: embeddedNamespace}, func(esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		return esbuild.OnResolveResult{Path: "generated", Namespace: name}, nil
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: name}, func(esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		text, err := generate()
		return esbuild.OnLoadResult{Contents: &text, ResolveDir: b.InitialOptions.AbsWorkingDir}, err
	})
}

// nestedResolveMarker marks a call of Resolve from a plugin, so that the plugin does not handle its own call.
type nestedResolveMarker struct{}

// resolveDefault returns the result that esbuild finds without the calling plugin.
func resolveDefault(b esbuild.PluginBuild, a esbuild.OnResolveArgs) esbuild.ResolveResult {
	return b.Resolve(a.Path, esbuild.ResolveOptions{
		Importer:   a.Importer,
		Namespace:  a.Namespace,
		ResolveDir: a.ResolveDir,
		Kind:       a.Kind,
		PluginData: nestedResolveMarker{},
	})
}

func resolveNode(b esbuild.PluginBuild, a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, err error) {
	if _, ours := a.PluginData.(nestedResolveMarker); ours {
		return r, nil
	}
	name, explicit := strings.CutPrefix(strings.TrimSuffix(a.Path, "/"), "node:")
	file := findEmbedded("js/node/"+name, "modules/npm/"+name)
	if !explicit && a.Namespace == "file" {
		// As in Node.js, a built-in module hides a package of the same name unless the import ends in a slash. It
		// does not hide a file of the project that tsconfig.json maps the name to.
		found := resolveDefault(b, a)
		if _, err := os.Stat(found.Path); err == nil && filepath.IsAbs(found.Path) && (file == "" || a.Path != name || !inNodeModules(found.Path)) {
			return esbuild.OnResolveResult{Path: found.Path, Namespace: found.Namespace}, nil
		}
	}
	if file != "" {
		return resolveBuiltin(file, a.Kind), nil
	}
	if isProjectImport(a) && a.Kind != esbuild.ResolveJSDynamicImport && !isBuildOutput(b.InitialOptions.AbsWorkingDir, a.Importer) {
		r.Errors = []esbuild.Message{{Text: unsupportedMessage(name)}}
		return r, nil
	}
	return esbuild.OnResolveResult{Path: name, Namespace: unsupportedNamespace, SideEffects: esbuild.SideEffectsFalse}, nil
}

// isProjectImport reports whether an import is in the project's own files, not in a package.
func isProjectImport(a esbuild.OnResolveArgs) bool {
	return a.Namespace == "file" && !inNodeModules(a.Importer)
}

func inNodeModules(file string) bool {
	return strings.Contains(filepath.ToSlash(file), "/node_modules/")
}

// isBuildOutput reports whether a file is in a folder such as dist or .output. Frameworks bundle their packages into
// those folders, together with the packages' unused imports.
func isBuildOutput(dir, file string) bool {
	rel, _ := filepath.Rel(dir, filepath.Dir(file)) // cannot fail: both paths are absolute
	return slices.ContainsFunc(strings.Split(filepath.ToSlash(rel), "/"), func(name string) bool {
		return name == "dist" || name == "build" || name == "out" || (len(name) > 2 && name[0] == '.')
	})
}
