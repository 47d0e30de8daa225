package source

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/runtime/lang"
)

// runtimeModule is evaluated first in every program. It exports run(program, file, warm).
const runtimeModule = "perigee:js/runtime/index.ts"

// The esbuild namespaces of modules that are not files of the project.
const (
	embeddedNamespace    = "perigee" // paths in lang.JavaScript
	requireNamespace     = "require" // CommonJS views of embedded ES modules
	importNamespace      = "import"  // re-exports of embedded ES modules
	unsupportedNamespace = "absent"  // stubs for unsupported Node.js modules
)

// Notices lists the embedded npm packages and their licences.
func Notices() string {
	b, _ := lang.JavaScript.ReadFile("modules/npm/NOTICES") // reading an embedded file cannot fail
	return string(b)
}

// findEmbedded returns the first of the named modules that exists, or "". Names may omit the extension.
func findEmbedded(names ...string) string {
	for _, name := range names {
		for _, file := range []string{name, strings.TrimSuffix(name, ".js") + ".ts", name + ".js", name + "/index.ts"} {
			if info, err := fs.Stat(lang.JavaScript, file); err == nil && !info.IsDir() {
				return file
			}
		}
	}
	return ""
}

// resolveBuiltin resolves an import of a node: or cloudflare: module to an embedded file. An unused import is dropped.
//
// Only a view of the module is marked as free of side effects. esbuild keeps the mark of whichever import it resolves
// first, so marking the module itself could drop it where another module imports it to install a global.
func resolveBuiltin(file string, kind esbuild.ResolveKind) esbuild.OnResolveResult {
	namespace := embeddedNamespace
	if kind == esbuild.ResolveJSRequireCall && path.Ext(file) == ".ts" {
		namespace = requireNamespace
	} else if path.Ext(file) == ".ts" {
		namespace = importNamespace
	}
	return esbuild.OnResolveResult{Path: file, Namespace: namespace, SideEffects: esbuild.SideEffectsFalse}
}

var starExportPattern = regexp.MustCompile(`(?m)^export \* from '(.*)'`)

// exportNames lists the exports of an embedded TypeScript module.
func exportNames(file string) []string {
	module, _ := lang.JavaScript.ReadFile(file)
	root, _ := filepath.Abs("/") // Windows needs a drive, and the bundler reports a failure
	r := esbuild.Build(esbuild.BuildOptions{
		Stdin:         &esbuild.StdinOptions{Contents: string(module), Loader: esbuild.LoaderTS},
		Format:        esbuild.FormatESModule,
		Metafile:      true,
		LogLevel:      esbuild.LogLevelSilent,
		AbsWorkingDir: root, // the module is not on the disk
	})
	var meta struct {
		Outputs map[string]struct{ Exports []string }
	}
	_ = json.Unmarshal([]byte(r.Metafile), &meta) // errors are reported when the module itself is loaded
	names := meta.Outputs["stdin.js"].Exports
	for _, m := range starExportPattern.FindAllStringSubmatch(string(module), -1) {
		names = append(names, exportNames(path.Join(path.Dir(file), m[1]))...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// setupEmbedded resolves perigee:PATH, cloudflare:NAME and relative imports between embedded modules.
func setupEmbedded(b esbuild.PluginBuild) {
	resolve := func(name string) (esbuild.OnResolveResult, error) {
		file := findEmbedded(name)
		if file == "" {
			return esbuild.OnResolveResult{}, fmt.Errorf("module perigee:%s does not exist", name)
		}
		return esbuild.OnResolveResult{Path: file, Namespace: embeddedNamespace}, nil
	}
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^perigee:`}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		if a.Path == "perigee:env" {
			return esbuild.OnResolveResult{Path: "./env.js", External: true}, nil // see package engine
		}
		return resolve(strings.TrimPrefix(a.Path, "perigee:"))
	})
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^\.\.?/`, Namespace: embeddedNamespace}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		return resolve(path.Join(path.Dir(a.Importer), a.Path))
	})
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^cloudflare:`}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		file := findEmbedded("js/cloudflare/" + strings.TrimPrefix(a.Path, "cloudflare:"))
		if file == "" {
			return esbuild.OnResolveResult{}, fmt.Errorf("%s is not supported: see docs/reference/javascript-compat.md for the available modules", a.Path)
		}
		return resolveBuiltin(file, a.Kind), nil
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: embeddedNamespace}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		content, err := lang.JavaScript.ReadFile(a.Path)
		text, loader := string(content), esbuild.LoaderJS
		switch path.Ext(a.Path) {
		case ".ts":
			loader = esbuild.LoaderTS
		case ".json":
			loader = esbuild.LoaderJSON
		}
		return esbuild.OnLoadResult{Contents: &text, Loader: loader}, err
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: importNamespace}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		// The exports are listed because esbuild forgets to initialize a module that is reached through "export *"
		// and is also required. The star covers the modules that use "export =".
		text := fmt.Sprintf("export { %s } from %s;\nexport * from %[2]s;\n", strings.Join(exportNames(a.Path), ", "), quoteJS("perigee:"+a.Path))
		return esbuild.OnLoadResult{Contents: &text, Loader: esbuild.LoaderJS}, nil
	})
	// As in Node.js, require() of a built-in module returns its default export.
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: requireNamespace}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		text := fmt.Sprintf("const m = require(%s);\nmodule.exports = m.default ?? m;\n", quoteJS("perigee:"+a.Path))
		return esbuild.OnLoadResult{Contents: &text, Loader: esbuild.LoaderJS}, nil
	})
}
