package source

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Many packages have separate builds for Node.js and for browsers or Workers, and they differ in features: only the
// Node.js build of the AWS SDK reads credentials from the environment, for example. A program gets the builds that it
// was written against. The Workers builds are the default.

var (
	nodeEntryPattern       = regexp.MustCompile(`\bexports\.\w*[hH]andler\s*=|\bmodule\.exports\s*=\s*\{[^}]*[hH]andler\b|\bexport\s*(const\s|(async\s+)?function\s|\{[^}]*)\s*\w*[hH]andler\b|\.listen\(|\bWebSocket\.?Server\(`)
	fetchHandlerPattern    = regexp.MustCompile(`\bexport\s+default\b|\bas default\b|\bexport\b.*\b(GET|POST|fetch)\b|\b(Deno|Bun)\.serve\b|addEventListener\(['"]fetch`)
	serverFrameworkPattern = regexp.MustCompile(`\n// \S*node_modules/(express|koa|fastify|@nestjs/core|@hapi/hapi|@hono/node-server)/`)
)

// isNodeEntry reports whether an entry file starts a server or exports a Lambda handler, and has no fetch handler.
func isNodeEntry(file string) bool {
	text, _ := strict.ReadSource(file) // esbuild reports the error
	return nodeEntryPattern.Match(text) && !fetchHandlerPattern.Match(text)
}

// isNodeScript reports whether a bundled script contains a Node.js server framework and is not a Worker.
func isNodeScript(script []byte) bool {
	return serverFrameworkPattern.Match(script) && !bytes.Contains(script, []byte("\n// "+embeddedNamespace+":js/cloudflare/node.ts"))
}

// throwOnLoadNamespace holds modules that throw when they are loaded. The path is the error message.
const throwOnLoadNamespace = "failing"

// setupNodeProject provides the parts of the Node.js module system that depend on the project.
func (p *resolver) setupNodeProject(b esbuild.PluginBuild) {
	if o := b.InitialOptions; p.preferNodePackageBuilds {
		o.Platform, o.Conditions, o.MainFields = esbuild.PlatformNode, []string{}, []string{"main", "module"}
		o.KeepNames = true                    // Node.js programs are not written to be bundled, and rely on the names of their classes.
		o.Supported["dynamic-import"] = false // An import() of a computed name goes through require too.
	}
	generateModule(b, "perigee-files", p.includedFilesModule)
	generateModule(b, "perigee-modules", p.computedModulesModule)
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: "file"}, p.loadScript)
	b.OnLoad(esbuild.OnLoadOptions{Filter: `\.node$`, Namespace: "file"}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		return throwingModule("ERR_DLOPEN_DISABLED", filepath.Base(a.Path)+" is a native addon, which is not supported: use a package written in JavaScript, or "+advice.Container), nil
	})
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^@nestjs/core$`}, rejectUncompiledNestJS)
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^sharp$`, Namespace: "file"}, p.resolveSharpForAstro)
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^[@a-z][^:]*$`, Namespace: "file"}, func(a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, err error) {
		if message := deferredImportError(b, a); message != "" {
			r.Path, r.Namespace = message, throwOnLoadNamespace
		}
		return r, nil
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: throwOnLoadNamespace}, func(a esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
		return throwingModule("MODULE_NOT_FOUND", a.Path), nil
	})
}

// rejectUncompiledNestJS stops a NestJS app that has not been compiled. esbuild does not emit the decorator metadata that
// NestJS needs, so the app would start with its dependencies undefined.
func rejectUncompiledNestJS(a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, err error) {
	if isProjectImport(a) && filepath.Ext(a.Importer) == ".ts" {
		err = errors.New("NestJS needs decorator metadata from the TypeScript compiler: run nest build and deploy dist/main.js")
	}
	return r, err
}

// deferredImportError returns the error message for an import that should fail only if the program reaches it, or "".
func deferredImportError(b esbuild.PluginBuild, a esbuild.OnResolveArgs) string {
	if a.PluginData != nil || (a.Kind != esbuild.ResolveJSRequireCall && a.Kind != esbuild.ResolveJSDynamicImport) {
		return ""
	}
	// A server that renders a Vite app imports Vite itself in development only.
	if a.Path == "vite" && a.Kind == esbuild.ResolveJSDynamicImport {
		return "the Vite development server is not supported: run vite build and serve its output"
	}
	// Packages load their optional dependencies, such as database drivers, on demand.
	if inNodeModules(a.Importer) {
		if errs := resolveDefault(b, a).Errors; len(errs) > 0 && strings.HasPrefix(errs[0].Text, "Could not resolve") {
			return fmt.Sprintf("Cannot find module '%s'", a.Path)
		}
	}
	return ""
}

func throwingModule(code, message string) esbuild.OnLoadResult {
	text := fmt.Sprintf("throw Object.assign(new Error(%s), { code: %q });", quoteJS(message), code)
	return esbuild.OnLoadResult{Contents: &text, Loader: esbuild.LoaderJS}
}
