package source

import (
	"os"
	"path/filepath"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// preferNodePostgres selects the Node.js build of postgres.js. Its Workers build ignores the TLS options, such as a
// private CA, so it only suits programs that were written for Workers.
func preferNodePostgres(b esbuild.PluginBuild) {
	b.OnResolve(esbuild.OnResolveOptions{Filter: `^postgres$`, Namespace: "file"}, func(a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, err error) {
		if a.PluginData != nil {
			return r, nil
		}
		if root, ok := strings.CutSuffix(filepath.ToSlash(resolveDefault(b, a).Path), "/cf/src/index.js"); ok {
			if a.Kind == esbuild.ResolveJSRequireCall {
				root += "/cjs"
			}
			file := filepath.Join(root, "src", "index.js")
			if _, err := os.Stat(file); err == nil {
				r.Path = file
			}
		}
		return r, nil
	})
}
