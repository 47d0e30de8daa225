package source

import (
	"path/filepath"
	"regexp"
	"strings"
)

// libraryHooks adapt the packages that defer work to their first request, which every request would repeat. A hook must
// not be able to change a response. It may compile, but it calls no handler and evaluates nothing lazy. A version of a
// package that does not match is left alone. The replacements move no lines.
var libraryHooks = []struct {
	file        string // the end of the file's path
	code        *regexp.Regexp
	replacement string
	imports     string
}{
	{ // Compiles the routes of apps that use Hono's default router.
		"/node_modules/hono/dist/hono.js",
		regexp.MustCompile(`new SmartRouter\(\{\s*routers: \[new RegExpRouter\(\), new TrieRouter\(\)\]\s*\}\)`),
		"perigeeRouter(() => $0)",
		"\nimport { precompiledRouter as perigeeRouter } from 'perigee:js/libraries/hono.ts';\n",
	},
	{ // Selects the parser that Zod uses on Workers. Its other parser would generate code in each request.
		"/node_modules/zod/v4/core/util.js",
		regexp.MustCompile(`navigator\?\.userAgent\?\.includes\("Cloudflare"\)`),
		"true",
		"",
	},
}

// applyLibraryHooks returns the text of a module with the hook for it, if there is one.
func applyLibraryHooks(file, text string) string {
	for _, hook := range libraryHooks {
		if strings.HasSuffix(filepath.ToSlash(file), hook.file) && hook.code.MatchString(text) {
			return hook.code.ReplaceAllString(text, hook.replacement) + hook.imports
		}
	}
	return text
}
