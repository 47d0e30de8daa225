package project

import (
	"bytes"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// A page folder is a site whose files are the project's whole directory. This file keeps an app from being published as one.

var (
	// projectFilePattern and nativeProjectFile match the files that say how to build or run a directory.
	projectFilePattern = regexp.MustCompile(`^((package|deno|vercel|firebase)\.jsonc?|vercel\.ts|\.vercel|\.wash|cloudflare\.config\.\w+|` +
		`(netlify|Cargo|pyproject|spin|hugo|fly)\.toml|(app|template|serverless|_config|(docker-)?compose)\.ya?ml|go\.mod|requirements\.txt|Pipfile|Procfile)$`)

	serverLanguagePattern = regexp.MustCompile(`(?i)\.(py|go|rs|rb|ru|php|phtml|java|jsp|cs|aspx?|cgi|pl)(~|\.bak|\.old|\.orig)?$`)
	functionPathPattern   = regexp.MustCompile(`^(api|functions|netlify|supabase)/|(^|/)_worker\.js`)
	handlerPattern        = regexp.MustCompile(`\bexports?\b|\baddEventListener\(\s*["']fetch|\b(listen|serve)\(|\brequire\(|@azure/functions`)

	// showsReadmePattern matches a page that links to README.md, or renders it in the browser.
	showsReadmePattern = regexp.MustCompile(`["'=](\.?/)?README\.md|\$docsify`)
)

// maxServerScriptBytes is the size above which a script with an unconventional name is taken for a bundled library.
const maxServerScriptBytes = 64 << 10

// prefersPageFolder reports whether the project is a site even if a script has the name of an entry point, such as app.js.
func (p *Project) prefersPageFolder(file string) bool {
	if file != "" || !p.mayBePageFolder() {
		return false
	}
	return p.Manifest.Files != "" || p.checkPageFolder() == nil
}

// mayBePageFolder reports whether the manifest says files = ".", or the directory has index.html and no project file.
func (p *Project) mayBePageFolder() bool {
	m := p.Manifest
	if expectsProgram(m) || wrangler.Find(p.Dir) != "" {
		return false
	}
	if m.Files != "" {
		return path.Clean(m.Files) == "."
	}
	return exists(p.Dir, "index.html") && len(p.projectFiles()) == 0 && !osfile.IsSharedDir(p.realDir)
}

func (p *Project) projectFiles() (names []string) {
	entries, _ := os.ReadDir(p.Dir) // packing reports the error
	for _, e := range entries {
		if projectFilePattern.MatchString(e.Name()) || nativeProjectFile.MatchString(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names
}

// suggestPagesDir returns the directory to publish if a folder has pages, but no index.html at its top. Otherwise it returns "".
func (p *Project) suggestPagesDir() string {
	if len(p.projectFiles()) > 0 || osfile.IsSharedDir(p.realDir) {
		return ""
	}
	if slices.ContainsFunc(p.glob("*"), pagePattern.MatchString) {
		return "."
	}
	if pages := p.glob("*/index.html"); len(pages) == 1 {
		return path.Dir(pages[0])
	}
	return ""
}

func (p *Project) usePageFolder() error {
	if err := p.checkPageFolder(); err != nil {
		return err
	}

	p.useSite(".", multiPageSite)
	return nil
}

// checkPageFolder refuses to publish a server's source code.
func (p *Project) checkPageFolder() error {
	entries, err := p.pageFolderSelector().List(".")
	if err != nil {
		return err
	}

	var servers []string
	unloaded := p.entryScriptsOfNoPage()
	for _, e := range entries {
		if e.Reason == "" && !e.Requested && p.isServerSource(e, unloaded) {
			servers = append(servers, e.Name)
		}
	}
	if len(servers) == 0 {
		return nil
	}

	return fmt.Errorf("%s is not deployed as a static site, because that would publish a server's source (%s): set source in %s, or %s; "+
		"if the site needs no server, list each file in %s, with a leading ! if it is public",
		p.Dir, selection.JoinNames(servers), bundle.ManifestName, advice.Container, selection.IgnoreFile)
}

// isServerSource reports whether a file is probably not meant for browsers. unloaded is the result of entryScriptsOfNoPage.
func (p *Project) isServerSource(e selection.Entry, unloaded []string) bool {
	if !source.IsJavaScript(e.Name) {
		return serverLanguagePattern.MatchString(e.Name) && !p.isLoadedByIndexPage(e.Name)
	}

	mayBeHandler := slices.Contains(unloaded, e.Name) || functionPathPattern.MatchString(e.Name)
	if !mayBeHandler && e.Size > maxServerScriptBytes {
		return false
	}

	code, ok := p.readStatic(e.Name)
	return !ok || serverCodePattern.Match(code) || (mayBeHandler && handlerPattern.Match(code))
}

// entryScriptsOfNoPage lists the scripts with the name of an entry point, except those that index.html loads, directly or
// through another such script.
func (p *Project) entryScriptsOfNoPage() (names []string) {
	var browserCode []byte
	for _, candidate := range (packageFile{}).entryCandidates() {
		switch file := p.findScript(candidate); {
		case file == "":
		case p.isLoadedByIndexPage(file):
			browserCode = append(browserCode, p.readOptional(file)...)
		default:
			names = append(names, filepath.ToSlash(file))
		}
	}

	return slices.DeleteFunc(names, func(name string) bool {
		return bytes.Contains(browserCode, []byte("./"+path.Base(name)))
	})
}

// pageFolderSelector leaves out what an author keeps beside the pages: hidden files, configuration, and what Git ignores.
func (p *Project) pageFolderSelector() selection.Selector {
	private := append(p.projectFiles(), "AGENTS.md", "CLAUDE.md", "*-lock.json", "*-lock.yaml", "*.lock")
	if !showsReadmePattern.Match(p.readOptional("index.html")) {
		private = append(private, "README.md")
	}

	s := p.staticSelector()
	s.Use = selection.Public | selection.Guessed
	s.Rules = ""
	s.Guesses = private

	// If the enclosing repository ignores all the files, they are a build's output.
	_, hasKeptFile := p.layoutSelector().FindFirst(".", func(e selection.Entry) bool { return e.Reason == "" })
	if exists(p.Dir, ".gitignore") || hasKeptFile {
		s.Use |= selection.Tracked
	}
	return s
}
