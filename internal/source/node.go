package source

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// absent are the modules of Node.js that are not, each with what to use in its place.
var absent = map[string]string{
	"http": listens, "https": listens, "http2": listens, "net": listens, "tls": listens, "dgram": listens, "dns": listens, "inspector": alone,
	"fs": textual, "readline": textual, "tty": textual, "repl": alone, "child_process": alone, "cluster": alone, "worker_threads": alone, "vm": alone, "v8": alone,
	"module": alone, "constants": alone, "diagnostics_channel": alone, "domain": alone, "punycode": alone, "zlib": "new CompressionStream(\"gzip\") does that", "sqlite": alone, "test": alone, "wasi": alone,
}

const (
	listens = "a request comes to the fetch of `export default { fetch(request) { … } }`, and fetch(url) makes others"
	textual = "import a file instead, as in `import text from \"./page.html\"`, or name a folder as files in perigee.toml"
	alone   = "each request runs by itself, with what the Web has"
)

// setupNode resolves the built-in modules of Node.js.
func setupNode(b esbuild.PluginBuild) {
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^(node:)?[a-z][a-z0-9_]*(/[a-z]+)?/?$`}, func(a esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
		return resolveNode(b, a)
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: absentNamespace}, func(a esbuild.OnLoadArgs) (r esbuild.OnLoadResult, err error) {
		name, _, _ := strings.Cut(a.Path, "/")
		text := fmt.Sprintf(absentModule, quote("node:"+a.Path+" is not here: "+absent[name]))
		return esbuild.OnLoadResult{Contents: &text, Loader: esbuild.LoaderJS}, nil
	})
}

// absentModule has every name, as a function that says what to do. Many packages name what they never use.
const absentModule = `const fail = () => { throw new TypeError(%s) };
module.exports = new Proxy(function () { fail() }, {
	get: (t, k) => typeof k === 'symbol' || k === 'then' || k === '__esModule' ? undefined : k === 'prototype' ? t.prototype : k === 'promises' || k === 'default' ? module.exports : function () { fail() },
	has: () => true,
});`

// asked marks a question of our own.
type asked struct{}

// resolveNode finds a module of Node.js, unless the project has a package of that name.
func resolveNode(b esbuild.PluginBuild, a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, err error) {
	name, explicit := strings.CutPrefix(strings.TrimSuffix(a.Path, "/"), "node:")
	file := findEmbedded("js/node/"+name, "modules/own/"+name, "modules/npm/"+name)
	base, _, _ := strings.Cut(name, "/")
	if _, ours := a.PluginData.(asked); ours || file == "" && absent[base] == "" && !explicit {
		return r, nil
	}
	if !explicit && a.Namespace == "file" {
		found := b.Resolve(a.Path, esbuild.ResolveOptions{Importer: a.Importer, Namespace: a.Namespace, ResolveDir: a.ResolveDir, Kind: a.Kind, PluginData: asked{}})
		if len(found.Errors) == 0 && filepath.IsAbs(found.Path) {
			if _, err := os.Stat(found.Path); err != nil {
				return esbuild.OnResolveResult{Path: name, Namespace: absentNamespace, SideEffects: esbuild.SideEffectsFalse}, nil // the package does without
			}
			return esbuild.OnResolveResult{Path: found.Path, Namespace: found.Namespace}, nil
		}
	}
	if file != "" {
		return builtin(file, a.Kind), nil
	}
	if absent[base] == "" {
		return r, fmt.Errorf("node:%s is not here: %s", name, alone)
	}
	if written(a) {
		return r, fmt.Errorf("node:%s is not here: %s", name, absent[base])
	}
	return esbuild.OnResolveResult{Path: name, Namespace: absentNamespace, SideEffects: esbuild.SideEffectsFalse}, nil
}

// written reports whether it is the author who imports something, and no package.
func written(a esbuild.OnResolveArgs) bool {
	return a.Namespace == "file" && !slices.Contains(strings.Split(filepath.ToSlash(a.Importer), "/"), "node_modules")
}
