package source

import (
	"testing"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

func TestPrebundledProgramGetsTheBuiltinModulesThatItRequires(t *testing.T) {
	const imports = "import { createRequire, createRequire as topLevelCreateRequire } from 'node:module';"
	const banner = imports + "const require = createRequire(import.meta.url);"
	build := func(minify bool) string {
		return string(esbuild.Build(esbuild.BuildOptions{
			Stdin:             &esbuild.StdinOptions{Contents: "export default () => require('node:net').isIP('')"},
			Bundle:            true,
			AbsWorkingDir:     t.TempDir(),
			Platform:          esbuild.PlatformNode,
			Format:            esbuild.FormatESModule,
			MinifyIdentifiers: minify,
			MinifySyntax:      minify,
			MinifyWhitespace:  minify,
		}).OutputFiles[0].Contents)
	}

	for code, want := range map[string]bool{
		banner + build(false): true,
		banner + build(true):  true,
		imports + "const require = topLevelCreateRequire(import.meta.url);" + build(true): true,
		imports + "var __require = createRequire(import.meta.url); __require('net')":      true,
		"export default " + quoteJS(banner+build(true)):                                   false,
	} {
		p := bundleServer(t, map[string]string{"app.js": code}, Options{})
		if got := p.moduleSizes[requireNamespace+":js/node/net.ts"] > 0; got != want {
			t.Errorf("has node:net: %v, want %v, for\n%s", got, want, code)
		}
	}
}
