package project

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// packageFile is package.json or deno.json.
type packageFile struct {
	Main            any
	Scripts, Tasks  map[string]any
	Dependencies    map[string]any
	DevDependencies map[string]any

	startedEntry    string // see Project.startedEntry
	platformCommand string // the server's command, if a file such as the Procfile takes precedence over the scripts
}

func (p *Project) readPackage() (pkg packageFile, err error) {
	for _, name := range []string{"package.json", "deno.json", "deno.jsonc"} {
		if err := strict.ReadJSONC(filepath.Join(p.Dir, name), &pkg); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return pkg, err
		}
	}

	if c := &p.start.Start; c.Text != "" {
		pkg.startedEntry = p.startedEntry()
		if !c.IsScript() && !p.startsDevelopmentTool() {
			pkg.platformCommand = c.Server
		}
	}
	return pkg, nil
}

func (f packageFile) dependsOn(name string) bool {
	return f.Dependencies[name] != nil || f.DevDependencies[name] != nil
}

func (f packageFile) script(name string) string {
	command, _ := f.Scripts[name].(string)
	return command
}

// otherBuildScript returns the name of a script such as docs:build, or "".
func (f packageFile) otherBuildScript() string {
	for _, name := range slices.Sorted(maps.Keys(f.Scripts)) {
		if strings.HasSuffix(name, ":build") {
			return name
		}
	}
	return ""
}

// detectEntry finds the entry point of a Node.js, Deno or Lambda project: the file that its start command runs, its
// main file, or a file with a conventional name.
func (p *Project) detectEntry() error {
	pkg, err := p.readPackage()
	if err != nil {
		return err
	}

	entry := p.findEntry(pkg)
	if entry == "" || p.runsOnlyInPage(pkg, entry) {
		return nil
	}

	p.entryFile = entry
	if p.hasNetlifyFunctions() {
		p.warn("only %s is deployed, because %s", p.entryFile, netlifyAdvice)
	}

	p.includeByDefault("views", "templates", "public", "static", "index.html")
	return nil
}

func (p *Project) findEntry(pkg packageFile) string {
	for _, candidate := range pkg.entryCandidates() {
		file := p.findScript(candidate)
		if file != "" && !p.isBrowserScript(pkg, file) && !p.belongsToOtherProcess(file) && !p.onlyConfiguresTool(file) {
			return file
		}
	}
	return ""
}

var (
	commentPattern       = regexp.MustCompile(`(?s:/\*.*?\*/)|(?m:^\s*//.*)`)
	exportsObjectPattern = regexp.MustCompile(`(\bmodule\.exports\s*=|\bexport\s+default)\s*\{`)
	mayHandlePattern     = regexp.MustCompile(`(?i)import|require|from|fetch|handler|listen|serve|scheduled|queue|email|\b(get|post)\b`)
)

// onlyConfiguresTool reports whether a file has the hooks of a server that a package provides, such as a content management system.
func (p *Project) onlyConfiguresTool(file string) bool {
	if !p.startsOtherServer() {
		return false
	}
	code := commentPattern.ReplaceAll(p.readOptional(file), nil)
	return exportsObjectPattern.Match(code) && !mayHandlePattern.Match(code)
}

// entryCandidates lists the paths that may be the entry point, the most likely first.
func (f packageFile) entryCandidates() (candidates []string) {
	if f.startedEntry != "" {
		candidates = append(candidates, f.startedEntry)
	}
	for _, script := range []string{"start:prod", "start", "serve", "dev"} {
		candidates = slices.Concat(candidates, startup.GuessFiles(f.Scripts[script]), startup.GuessFiles(f.Tasks[script]))
	}
	if main, ok := f.Main.(string); ok && main != "" {
		candidates = append(candidates, main)
	}
	for _, dir := range []string{"", "src/"} {
		for _, name := range []string{"server", "index", "main", "app", "handler", "lambda", "worker"} {
			candidates = append(candidates, dir+name+".js")
		}
	}
	return candidates
}

// isBrowserScript reports whether a file starts the front end of a Vite app. Its usual name, src/main.tsx, is also
// that of a server.
func (p *Project) isBrowserScript(pkg packageFile, file string) bool {
	return pkg.dependsOn("vite") && p.isLoadedByIndexPage(file)
}

// runsOnlyInPage reports whether a script that index.html loads is no program, although it has the name of an entry point.
func (p *Project) runsOnlyInPage(pkg packageFile, file string) bool {
	code := p.readOptional(file)
	isServer := p.startedFile(pkg) != "" || pkg.serverPackage() != "" || serverCodePattern.Match(code) || exportsAppPattern.Match(code)
	if isServer || !p.isLoadedByIndexPage(file) {
		return false
	}

	mayHaveHandler := handlerPattern.Match(code) || bytes.Contains(code, []byte("import"))
	return !mayHaveHandler || browserCodePattern.Match(code)
}

func (p *Project) isLoadedByIndexPage(file string) bool {
	page, _ := strict.ReadSource(filepath.Join(p.Dir, "index.html")) // the file is optional
	return regexp.MustCompile(`<script[^>]*\ssrc=["']?\.?/?` + regexp.QuoteMeta(filepath.ToSlash(file))).Match(page)
}

// includeByDefault lets the program read those of the paths that exist, unless the manifest has its own include list.
func (p *Project) includeByDefault(paths ...string) {
	if p.Manifest.Include == nil {
		p.Manifest.Include = slices.DeleteFunc(paths, func(path string) bool { return !exists(p.Dir, path) })
	}
}

// findScript returns the JavaScript or TypeScript file that a path refers to, or "". The path may lack its extension,
// have .js in place of another extension, or be a directory with an index file.
func (p *Project) findScript(path string) string {
	candidates := []string{path}
	for _, stem := range []string{strings.TrimSuffix(path, ".js"), filepath.Join(path, "index")} {
		for _, extension := range []string{".js", ".mjs", ".cjs", ".ts", ".mts", ".tsx", ".jsx"} {
			candidates = append(candidates, stem+extension)
		}
	}
	for _, file := range candidates {
		if exists(p.Dir, file) && !isDir(p.Dir, file) && (source.IsJavaScript(file) || filepath.Ext(file) == "") {
			return filepath.Clean(file)
		}
	}
	return ""
}
