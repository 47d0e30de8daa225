package project

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Whatever is not a function in a Vercel project becomes static files. This file keeps a server from ending up there.

var (
	serverCodePattern = regexp.MustCompile(`\bcreate(Secure)?Server\(|\b(Bun|Deno)\.serve\b|\bnew Elysia\(|\.listen\(\s*(\d|(?i:[^()\n]*\bport\b))` +
		`|export\s+default\s*\{[^}]*\bfetch\s*(:|\([^)]*\)\s*[:{])`)

	// previewCommandPattern matches a start script that only shows static files on the author's machine.
	previewCommandPattern = regexp.MustCompile(`(^|[&;]\s*)((npx|-y|cross-env|\w+=\S*)\s+)*(vite|react-scripts|craco|react-app-rewired|parcel|` +
		`webpack(-dev-server)?|eleventy|serve|(http|live|lite)-server|browser-sync|vercel dev|python3? -m http\.server)(\s[^&;]*)?$`)

	browserPythonPattern = regexp.MustCompile(`(?i)<py-script|\b(src=|from |import\()["']?[^\s>]*(pyscript|pyodide|stlite|brython)`)

	foreignServerFiles = []string{"server.py", "app.py", "server.go", "server.rb", "config.ru", "index.php", "Procfile"}
)

// checkVercelServer refuses a project that would be deployed as static files in place of its server. In the other cases,
// it keeps the server's file private. functions lacks the middleware.
func (p *Project) checkVercelServer(c vercelFile, pkg packageFile, functions []string) error {
	if len(c.Builds) > 0 {
		return nil // the project lists its functions and its files
	}

	app, _ := p.jsRuntimeConfig.Vercel["app"].(string)
	file := cmp.Or(app, p.findServerFile(pkg, functions))
	if file != "" && p.staticDir != "" && filepath.Clean(p.staticDir) == "." {
		p.staticIgnoreRules += "\n/" + globCharacterPattern.ReplaceAllString(filepath.ToSlash(file), `\$0`) + "\n"
	}

	server := cmp.Or(file, pkg.serverCommand())
	choosesFiles := p.Manifest.Files != "" || c.OutputDirectory != "" || p.Choice != ""
	runsItsCode := app != "" || (len(functions) > 0 && file == "")
	if server == "" || choosesFiles || runsItsCode {
		return nil
	}

	problem := fmt.Errorf("%s: the project's server (%s) does not run with this configuration: set source in perigee.toml to its entry point, or %s; "+
		"if the site needs no server, set outputDirectory in vercel.json", c.file, server, advice.Container)

	// Beside functions, a server usually stands in for Vercel during development.
	if len(functions) > 0 {
		p.warn("%v", problem)
		return nil
	}
	if container := p.containerAdvice(pkg, output{}); container != "" {
		return fmt.Errorf("%w\n%s", problem, container)
	}
	return problem
}

// findServerFile returns the file of a server other than the functions, or "". A name such as main.js is not enough,
// because scripts for browsers have it too.
func (p *Project) findServerFile(pkg packageFile, functions []string) string {
	started := slices.Concat(startup.GuessFiles(pkg.Scripts["start"]), startup.GuessFiles(pkg.Tasks["start"]), []string{pkg.startedEntry})
	for _, candidate := range pkg.entryCandidates() {
		file := p.findScript(candidate)
		if file == "" || slices.Contains(functions, file) || p.isLoadedByIndexPage(file) {
			continue
		}

		code := p.readOptional(file)
		exportsServer := filepath.Base(candidate) == "server.js" && exportsAppPattern.Match(code)
		if slices.Contains(started, candidate) || exportsServer || serverCodePattern.Match(code) {
			return file
		}
	}

	page, _ := strict.ReadSource(filepath.Join(p.Dir, "index.html")) // the file is optional
	for _, file := range foreignServerFiles {
		runsInBrowser := file == "app.py" && browserPythonPattern.Match(page)
		if exists(p.Dir, file) && !runsInBrowser && !p.isLoadedByIndexPage(file) {
			return file
		}
	}
	return ""
}

// serverCommand returns the start script, unless it is known to serve only static files.
func (f packageFile) serverCommand() string {
	script, _ := f.Scripts["start"].(string)
	task, _ := f.Tasks["start"].(string)
	if command := cmp.Or(script, task); !previewCommandPattern.MatchString(command) {
		return command
	}
	return ""
}
