// Package exposure finds the signs that a source program lets visitors do more than its author expects.
//
// The build refuses or repairs such a program unless its manifest accepts the risk, and then adds CheckedFile to it. A node
// that finds signs without that file reports the function. A sign is absent whenever the text leaves the question open.
package exposure

import (
	"bytes"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// CheckedFile is in a program whose signs the build has seen.
const CheckedFile = "access-checked"

// Signs is what a program's text says about its exposure.
type Signs struct {
	DjangoDebug  bool // its settings turn DEBUG on
	RateLimit    bool // it has a binding that each node counts separately
	PlatformAuth bool // it is written for Supabase or Google, which check callers by default
}

const (
	pythonDir         = "source"
	pythonPackagesDir = "source/lib"
)

var scripts = []string{"source.js", "v8/source.js"}

// isOwnModule reports whether a file of a program is Python code of the project itself.
func isOwnModule(name string) bool {
	return path.Ext(name) == ".py" && strings.HasPrefix(name, pythonDir+"/") && !strings.HasPrefix(name, pythonPackagesDir+"/")
}

// Unchecked returns the signs of a stored program, unless its build has seen them. program is nil for other functions.
func Unchecked(m *perigee.Manifest, program fs.FS) Signs {
	if program == nil {
		return Signs{}
	}
	if _, err := fs.Stat(program, CheckedFile); err == nil {
		return Signs{}
	}

	// A file that is missing or unreadable has no signs.
	files := map[string][]byte{}
	for _, name := range scripts {
		files[name], _ = fs.ReadFile(program, name)
	}
	_ = fs.WalkDir(program, pythonDir, func(name string, _ fs.DirEntry, err error) error {
		if name == pythonPackagesDir {
			return fs.SkipDir
		}
		if isOwnModule(name) {
			files[name], _ = fs.ReadFile(program, name)
		}
		return err
	})
	return find(m, files)
}

// MarkChecked adds CheckedFile to the files of a program that has signs.
func MarkChecked(m *perigee.Manifest, files map[string][]byte) {
	if find(m, files) != (Signs{}) {
		files[CheckedFile] = []byte("The build has checked who may reach this program.\n")
	}
}

func find(m *perigee.Manifest, files map[string][]byte) Signs {
	if path.Ext(m.Source) == ".py" {
		return findInPython(m, files)
	}

	has := func(text string) bool {
		return slices.ContainsFunc(scripts, func(name string) bool { return bytes.Contains(files[name], []byte(text)) })
	}
	// A deploy from the function's own folder keeps only Supabase's name for the entry point, and the variables that it sets.
	isForSupabase := strings.Contains(m.Source, "supabase/functions/") || (m.Source == "index.ts" && has(`Deno.env.get("SUPABASE_`))
	return Signs{
		RateLimit:    has("local.ratelimit.internal/?namespace="),
		PlatformAuth: isForSupabase || has("node_modules/@google-cloud/functions-framework/"),
	}
}

func findInPython(m *perigee.Manifest, files map[string][]byte) (signs Signs) {
	modules := maps.Clone(files)
	maps.DeleteFunc(modules, func(name string, _ []byte) bool { return !isOwnModule(name) })
	code := bytes.Join(slices.Collect(maps.Values(modules)), []byte("\n"))

	for name, text := range modules {
		signs.DjangoDebug = signs.DjangoDebug || EnablesDjangoDebug(m, name, text, code)
	}
	signs.PlatformAuth = bytes.Contains(code, []byte("\n@functions_framework.http"))
	return signs
}

const djangoSettingsVariable = "DJANGO_SETTINGS_MODULE"

var (
	djangoDebugPattern           = regexp.MustCompile(`(?m)^DEBUG\s*=\s*True\s*(#.*)?$`)
	djangoDebugAssignmentPattern = regexp.MustCompile(`\bDEBUG\s*(:[^=\n]*)?=[^=]`)
	djangoSettingsModulePattern  = regexp.MustCompile(djangoSettingsVariable + `["']\s*(?:,|\]\s*=)\s*["']?([\w.]+)`)
)

// EnablesDjangoDebug reports whether a file is certain to have Django's settings, and to leave DEBUG on. code is the text
// of all of the project's own modules.
func EnablesDjangoDebug(m *perigee.Manifest, file string, text, code []byte) bool {
	_, isVariable := m.Env[djangoSettingsVariable]
	if isVariable || slices.Contains(m.Secrets, djangoSettingsVariable) || !bytes.Contains(text, []byte("DEBUG")) || !djangoDebugPattern.Match(text) {
		return false
	}

	module := strings.ReplaceAll(strings.TrimSuffix(file, ".py"), "/", ".")
	selected := djangoSettingsModulePattern.FindAllSubmatch(code, -1)
	isOtherModule := func(match [][]byte) bool { return !strings.HasSuffix("."+module, "."+string(match[1])) }
	if len(selected) == 0 || slices.ContainsFunc(selected, isOtherModule) {
		return false
	}
	return len(djangoDebugAssignmentPattern.FindAll(code, 2)) == 1
}
