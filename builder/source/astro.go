package source

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/bmatcuk/doublestar/v4"
	esbuild "github.com/evanw/esbuild/pkg/api"
)

// Every server that Astro builds has an image service, which imports the native package sharp for its first image. Most
// servers never reach that import, because the build converts the images of prerendered pages.

const astroNeedsSharp = "on pages that are not prerendered, Astro converts images with the native package sharp, which needs a container"

// astroImagePattern matches a call, outside comments, of the function that <Image> and Markdown images also use.
var astroImagePattern = regexp.MustCompile(`(?m)^[^*\x60\n]*\bgetImage(\$\d+)?\(`)

// resolveSharpForAstro leaves sharp out of an Astro server that renders no images.
func (p *resolver) resolveSharpForAstro(a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, err error) {
	importer, _ := os.ReadFile(a.Importer) // esbuild has just read it
	if !p.platform.Node || !bytes.Contains(importer, []byte("MissingSharp")) {
		return r, nil
	}
	if rendersAstroImages(filepath.Dir(p.entryFile)) {
		return r, errors.New(astroNeedsSharp)
	}
	return esbuild.OnResolveResult{Path: astroNeedsSharp, Namespace: throwOnLoadNamespace}, nil
}

func rendersAstroImages(serverDir string) bool {
	files, _ := doublestar.Glob(os.DirFS(serverDir), "**/*.mjs", doublestar.WithNoFollow()) // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		text, _ := os.ReadFile(filepath.Join(serverDir, file)) // esbuild reports the error
		return astroImagePattern.Match(text)
	})
}
