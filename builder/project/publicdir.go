package project

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Vercel serves public/ in front of an app, without any configuration. Elsewhere the app serves that directory itself,
// perhaps behind a login. The directory is therefore published only if the code shows no sign of reading it.

const publicDir = "public"

var (
	publicPathPattern   = regexp.MustCompile(`["'\x60/]public["'\x60/]`)
	staticServerPattern = regexp.MustCompile(`\.static\(|serveStatic|\w_static|sirv|StaticFiles\(|static_folder|send_from_directory|WHITENOISE_ROOT`)
	exportsAppPattern   = regexp.MustCompile(`\bexport\s+default\b|\bas default\b|\bmodule\.exports\s*=`)
)

// mayPublishPublicDir reports whether the project has the directory, and no configuration says how files are served.
func (p *Project) mayPublishPublicDir() bool {
	m := p.Manifest
	isLambda := p.jsRuntimeConfig.Lambda.Routes != nil || m.Lambda.Handler != ""
	hasPlatform := p.platform.HasWranglerConfig || p.platform.Functions != nil || isLambda || p.runsNitroServer() || p.isFrameworkServer
	hasOrigin := m.Next != "" && m.Next != "files"
	return !hasPlatform && !hasOrigin && m.Files == "" && isDir(p.Dir, publicDir)
}

// publishForJavaScript serves public/ for an app of a framework that Vercel runs, and reports whether it does.
func (p *Project) publishForJavaScript(program *source.Program) bool {
	pkg, _ := p.readPackage() // addCommands reports the error
	if !p.mayPublishPublicDir() || !slices.ContainsFunc(serverPackages, pkg.dependsOn) {
		return false
	}

	entry, _ := strict.ReadSource(filepath.Join(p.Dir, p.entryFile)) // it has just been bundled
	suitsVercel := exportsAppPattern.Match(entry) || p.hasVercelMarker()

	// Another script of the project may guard the directory, which belongs to the main app.
	isMainApp := p.findEntry(pkg) == filepath.Clean(p.entryFile)
	return p.publishUnlessRead(program.OwnCode, suitsVercel && isMainApp)
}

// publishForPython is publishForJavaScript for a Python app. Every such app is exported, so that is no sign of Vercel.
func (p *Project) publishForPython(code map[string][]byte) {
	if p.mayPublishPublicDir() {
		p.publishUnlessRead(code, p.hasVercelMarker())
	}
}

// publishUnlessRead decides about public/, and reports whether it is published. code has the project's own modules by
// their relative paths. If the signs are unclear, the author gets a warning.
func (p *Project) publishUnlessRead(code map[string][]byte, suitsVercel bool) bool {
	var namesDir, servesFiles bool
	for name, text := range code {
		namesDir = namesDir || publicPathPattern.Match(text) || strings.HasPrefix(name, publicDir+"/")
		servesFiles = servesFiles || staticServerPattern.Match(text)
	}
	if namesDir && servesFiles {
		return false
	}

	use := p.guessedStaticUse(publicDir, false)
	entries, err := selection.Selector{Dir: p.realDir, Use: use, Cache: p.files}.List(publicDir)
	if err != nil {
		p.warn("public/ is not served: %v", err)
		return false
	}

	hasFiles := slices.ContainsFunc(entries, func(e selection.Entry) bool { return e.Reason == "" })
	if !hasFiles && selection.Describe(entries) == "" {
		return false
	}

	m := p.Manifest
	mayBeRead := namesDir || servesFiles || (p.isWritten("include") && slices.ContainsFunc(m.Include, isInPublicDir))
	if mayBeRead || !hasFiles || !suitsVercel {
		p.warn(`clients get the files in public/ only if the code sends them: to publish them all, as Vercel does, ` +
			`set files = "public" and assets.html_handling = "none" in perigee.toml`)
		return false
	}

	p.warn("public/ is served to every client, as on Vercel, because no code reads it: list any private files in .perigeeignore")
	p.staticDir, m.Files = publicDir, publicDir
	p.staticUse = use
	m.Assets.HTMLHandling = p.htmlHandlingFor(entries)
	return true
}

func isInPublicDir(name string) bool { return strings.HasPrefix(path.Clean(name)+"/", publicDir+"/") }

// htmlHandlingFor serves files only under their exact names, unless a directory has an index page that no router finds.
func (p *Project) htmlHandlingFor(entries []selection.Entry) string {
	hasIndex := slices.ContainsFunc(entries, func(e selection.Entry) bool { return path.Base(e.Name) == "index.html" })
	if hasIndex && p.jsRuntimeConfig.Vercel == nil {
		return defaultHTMLHandling
	}
	return "none"
}

// hasVercelMarker reports whether the project has been set up for Vercel, whose CLI adds .vercel to .gitignore.
func (p *Project) hasVercelMarker() bool {
	rules, _ := strict.ReadSource(filepath.Join(p.Dir, ".gitignore")) // the file is optional
	return strings.Contains(string(rules), ".vercel") || exists(p.Dir, "vercel.json") || exists(p.Dir, ".vercel") || exists(p.Dir, ".vercelignore")
}
