package source

import (
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// A module finds its own location with __dirname, __filename and import.meta. esbuild can only give those one value
// for the whole bundle, so this file declares them in each module that uses them.

var moduleLocationIdentifiers = []string{"__dirname", "__filename", "import.meta"}

// importMetaPattern matches the uses of import.meta to rewrite. The first alternative declares a local require function,
// whose calls esbuild would not follow.
var importMetaPattern = regexp.MustCompile(`\brequire(\s*=\s*[\w$.]*[cC]reateRequire\()import\.meta\.url|\bimport\.meta\b(?:\??\.[\w$]+)?`)

var scriptLoaders = map[string]esbuild.Loader{
	"": esbuild.LoaderJS, ".js": esbuild.LoaderJS, ".mjs": esbuild.LoaderJS, ".cjs": esbuild.LoaderJS, ".jsx": esbuild.LoaderJSX,
	".ts": esbuild.LoaderTS, ".mts": esbuild.LoaderTS, ".cts": esbuild.LoaderTS, ".tsx": esbuild.LoaderTSX,
}

func usesModuleLocation(text string) bool {
	return slices.ContainsFunc(moduleLocationIdentifiers, func(word string) bool { return strings.Contains(text, word) })
}

// declareModuleLocation returns the text of a module with its location declared. Only columns of the first line move.
// projectDefines are the expressions that the project has esbuild replace.
func declareModuleLocation(text, file string, isMain bool, loader esbuild.Loader, projectDefines map[string]string) string {
	// Let esbuild tell code from strings and comments, and free variables from declared ones: number each use, and
	// see which of the names it substitutes.
	define := map[string]string{"__dirname": "PERIGEE_FREE__dirname", "__filename": "PERIGEE_FREE__filename"}
	n := 0
	numbered := importMetaPattern.ReplaceAllStringFunc(text, func(use string) string {
		n++
		if isDefinedByProject(use, projectDefines) {
			return use
		}
		name := fmt.Sprint("PERIGEE_USE_", n)
		define[name] = fmt.Sprintf("PERIGEE_CODE_%d_", n)
		return strings.Replace(use, "import.meta", name, 1)
	})
	parsed := string(esbuild.Transform(numbered, esbuild.TransformOptions{
		Loader:      loader,
		Define:      define,
		TsconfigRaw: `{"compilerOptions": {"experimentalDecorators": true}}`,
	}).Code)

	n = 0
	text = importMetaPattern.ReplaceAllStringFunc(text, func(use string) string {
		n++
		if !strings.Contains(parsed, fmt.Sprintf("PERIGEE_CODE_%d_", n)) {
			return use
		}
		if rest, ok := strings.CutPrefix(use, "require"); ok && !exportsRequirePattern.MatchString(text) {
			use = "$unused" + rest
		}
		return strings.Replace(use, "import.meta", "import$meta", 1)
	})

	head := strictDirective(text)
	dir := path.Dir(file)
	if strings.Contains(parsed, "PERIGEE_CODE_") {
		address := url.URL{Scheme: "file", Path: file}
		head += fmt.Sprintf("var import$meta = { url: %s, dirname: %s, filename: %s, main: %t };", quoteJS(address.String()), quoteJS(dir), quoteJS(file), isMain)
	}
	if strings.Contains(parsed, define["__dirname"]) {
		head += "var __dirname = " + quoteJS(dir) + ";"
	}
	if strings.Contains(parsed, define["__filename"]) {
		head += "var __filename = " + quoteJS(file) + ";"
	}
	if strings.HasPrefix(text, "#!") {
		head += "//"
	}
	return head + text
}

// isDefinedByProject reports whether a match of importMetaPattern may belong to an expression that esbuild has to replace,
// such as import.meta.env.MODE. A module's location is never replaced.
func isDefinedByProject(use string, defines map[string]string) bool {
	if slices.Contains([]string{".url", ".dirname", ".filename"}, path.Ext(use)) {
		return false
	}
	use = strings.Replace(use, "?.", ".", 1)
	for name := range defines {
		if name == "import.meta" || (use != "import.meta" && strings.HasPrefix(name+".", use+".")) {
			return true
		}
	}
	return false
}

// exportsRequirePattern matches a module that shares its require function with others, and so has to keep it.
var exportsRequirePattern = regexp.MustCompile(`\.require\s*=|export\s*(const\s+|\{[^}]*\b)require\b`)
