package source

import (
	"fmt"
	"os"
	"regexp"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// libraryHooks lists the packages that defer work to their first request, which every request would repeat. The bundler
// appends a call to one file of each: prepare(value), from the module in js/libraries.
var libraryHooks = []struct {
	module string
	file   string // a pattern for the file's path
	value  string // a top-level variable of the file; a version that does not declare it is left alone
}{
	{"hono", `[\\/]node_modules[\\/]hono[\\/]dist[\\/]hono\.js$`, "Hono"},
	{"zod", `[\\/]node_modules[\\/]zod[\\/]v4[\\/]core[\\/]core\.js$`, "globalConfig"},
}

// setupLibraryHooks applies libraryHooks.
func setupLibraryHooks(b esbuild.PluginBuild) {
	for _, hook := range libraryHooks {
		b.OnLoad(esbuild.OnLoadOptions{Filter: hook.file, Namespace: "file"}, func(a esbuild.OnLoadArgs) (r esbuild.OnLoadResult, err error) {
			content, _ := os.ReadFile(a.Path) // esbuild reports the error
			if !regexp.MustCompile(`(?m)^(export )?(var|const) ` + hook.value + ` = `).Match(content) {
				return r, nil
			}
			text := fmt.Sprintf("%s\nimport { prepare as perigeePrepare } from 'perigee:js/libraries/%s.ts';\nperigeePrepare(%s);\n", content, hook.module, hook.value)
			return esbuild.OnLoadResult{Contents: &text, Loader: esbuild.LoaderJS}, nil
		})
	}
}
