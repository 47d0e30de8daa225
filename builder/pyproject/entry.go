package pyproject

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

var (
	// appReferencePattern is the notation of gunicorn and uvicorn, such as shop.wsgi:application or app:create_app().
	appReferencePattern = regexp.MustCompile(`^([\pL\w./-]+):([\pL_][\pL\w.]*(?:\(.*\))?)$`)

	// appDefinitionPattern matches a module that creates a web application or has a factory for one.
	appDefinitionPattern = regexp.MustCompile(`(?m)^(?:def (?:create|make)_app|(?:app|application)\b[^=\n]*=\s*(?:\w+\.)?(?:Flask|FastAPI|Starlette|Quart|create_app|make_app))\(`)

	// entryPointNamePattern matches a module that may define or import an entry point.
	entryPointNamePattern = regexp.MustCompile(`(?m)^\s*(?:(?:async )?def |from .* import .*)?\b(?:app|application|create_app|make_app|handler|lambda_handler)\b`)

	serverCommandPattern   = regexp.MustCompile(`(?m)^(?:web:|CMD|ENTRYPOINT|entrypoint:).*\b(?:gunicorn|uvicorn|hypercorn|daphne|granian|waitress-serve)\b(.*)`)
	commandArgumentPattern = regexp.MustCompile(`[\w./:-]+(?:\(.*\))?`)
	conventionalAppFiles   = []string{"wsgi.py", "asgi.py", "app.py", "main.py", "application.py", "server.py", "lambda_function.py", "function_app.py", "handler.py", "index.py"}
)

// IsReference reports whether text has the form module:attribute or file.py:attribute.
func IsReference(text string) bool { return appReferencePattern.MatchString(text) }

// Resolve returns the file, relative to dir, and the attribute that a reference names.
func Resolve(dir, text string) (file, attribute string, err error) {
	module, attribute, _ := strings.Cut(text, ":")
	candidates := []string{module}
	if path.Ext(module) != ".py" {
		stem := strings.ReplaceAll(strings.TrimPrefix(module, "./"), ".", "/")
		candidates = []string{stem + "/__init__.py", stem + ".py", "src/" + stem + "/__init__.py", "src/" + stem + ".py"}
	}
	for _, file := range candidates {
		if exists(dir, file) {
			return path.Clean(file), attribute, nil
		}
	}
	return "", "", fmt.Errorf("cannot find the module of %q in %s: expected one of %s", text, dir, strings.Join(candidates, ", "))
}

// IsProject reports whether a directory has a file that marks the top of a Python project.
func IsProject(dir string) bool {
	return exists(dir, requirementsFile) || exists(dir, pyprojectFile) || exists(dir, "manage.py")
}

// Root returns the project directory for a module in the absolute directory dir. It differs from dir if the module is
// part of a package or lies in a conventional source directory.
func Root(dir string) string {
	for !IsProject(dir) && !exists(dir, "perigee.toml") && !exists(dir, ".git") && (!exists(dir, LibDir) || exists(dir, LibDir, "__init__.py")) {
		parent := filepath.Dir(dir)
		isSourceDir := slices.Contains([]string{"src", "app", "api"}, filepath.Base(dir)) && IsProject(parent)
		if osfile.IsSharedDir(parent) || (!isSourceDir && !exists(dir, "__init__.py")) {
			break
		}
		dir = parent
	}
	return dir
}

// Detect finds the entry point of a project from its server command, from conventional file names or from the code.
// webLine is the command of the Procfile's web process, or "". Detect returns an empty file if there is no entry point.
func Detect(dir, webLine string) (file, attribute string) {
	texts := [][]byte{[]byte("web: " + webLine)}
	for _, name := range []string{"Dockerfile", "app.yaml"} {
		text, _ := strict.ReadSource(filepath.Join(dir, name)) // the file is optional
		texts = append(texts, text)
	}

	for _, text := range texts {
		command := serverCommandPattern.FindSubmatch(text)
		if command == nil {
			continue
		}
		arguments := commandArgumentPattern.FindAllString(string(command[1]), -1)
		for _, argument := range arguments {
			if file, attribute, err := Resolve(dir, argument); err == nil && IsReference(argument) {
				if slices.Contains(arguments, "--factory") || slices.Contains(arguments, "--call") {
					attribute += "()"
				}
				return file, attribute
			}
		}
	}
	file = findConventionalAppFile(dir)
	// In a package, a file with a conventional name may be something else, such as a Flask blueprint named main.
	if IsProject(dir) && (file == "" || (path.Dir(file) != "." && !fileMatches(entryPointNamePattern, dir, file))) {
		file = cmp.Or(findAppDefinition(dir), file)
	}
	return file, ""
}

// findConventionalAppFile returns the first file with a conventional name, or "".
func findConventionalAppFile(dir string) string {
	prefixes := []string{""}
	if IsProject(dir) {
		prefixes = []string{"", "app/", "src/", "api/", "src/*/", "*/"}
	}
	for _, prefix := range prefixes {
		for _, name := range conventionalAppFiles {
			if files := glob(dir, prefix+name); len(files) == 1 && !isWithinDir(files[0], LibDir) {
				return files[0]
			}
		}
	}
	return ""
}

// findAppDefinition returns the top-level module, or else the package, that creates an application. It returns "" if there
// are none or several.
func findAppDefinition(dir string) string {
	for _, pattern := range []string{"*.py", "*/__init__.py", "src/*/__init__.py"} {
		files := slices.DeleteFunc(glob(dir, pattern), func(file string) bool {
			top, _, _ := strings.Cut(strings.TrimSuffix(file, ".py"), "/")
			return matchesAny([]string{"test", "tests", "test_*", "*_test", "conftest"}, top) || !fileMatches(appDefinitionPattern, dir, file)
		})
		if len(files) == 1 {
			return files[0]
		}
		if len(files) > 1 {
			break
		}
	}
	return ""
}

func fileMatches(pattern *regexp.Regexp, dir, file string) bool {
	text, _ := strict.ReadSource(filepath.Join(dir, file)) // Collect reports unreadable files
	return pattern.Match(text)
}

// glob returns the matching paths, relative to dir. Special characters in dir have no effect.
func glob(dir, pattern string) []string {
	names, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are valid constants
	return names
}

// resolveMainModule chooses the main module's name and the search path. The name must be the one that the project's own
// imports use. Otherwise Python would run the module twice, and routes would be added to the wrong copy of the app.
func (c *collector) resolveMainModule() {
	root := path.Dir(c.Entry)
	for root != "." && exists(c.Dir, root, "__init__.py") {
		root = path.Dir(root)
	}
	// A directory without __init__.py is a namespace package if the main module imports from it.
	for dir := root; dir != "."; dir = path.Dir(dir) {
		name := regexp.QuoteMeta(path.Base(dir))
		pattern := `(from|import)\s+` + name + `[.\s]`
		if dir == path.Dir(c.Entry) {
			pattern += `|from\s+\.`
		}
		hasNamesake := exists(c.Dir, dir, path.Base(dir))
		if !hasNamesake && regexp.MustCompile(`(?m)^\s*(`+pattern+`)`).Match(c.Files[c.Entry]) {
			root = path.Dir(dir)
		}
	}
	root = cmp.Or(c.ImportRoot, root)
	module := strings.TrimSuffix(strings.TrimPrefix(c.Entry, root+"/"), ".py")
	c.Module = strings.ReplaceAll(strings.TrimSuffix(module, "/__init__"), "/", ".")
	for _, dir := range []string{root, ".", "src", LibDir, path.Dir(c.Entry)} {
		if dir == LibDir || exists(c.Dir, dir) {
			c.addToPath(dir)
		}
	}
}

func (c *collector) addToPath(dir string) {
	if !slices.Contains(c.Path, dir) {
		c.Path = append(c.Path, dir)
	}
}
