package project

import (
	"cmp"
	"fmt"
	"path"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// siteModule is the module of a static site. It exports a memory and two functions. handle_request returns 1,
// which passes the request to the file server, and handle_response does nothing.
const siteModule = "\x00asm\x01\x00\x00\x00" +
	"\x01\x0a\x02\x60\x00\x01\x7e\x60\x02\x7f\x7f\x00" + // types: () -> i64, (i32, i32) -> ()
	"\x03\x03\x02\x00\x01" + // functions
	"\x05\x03\x01\x00\x01" + // a memory of one page
	"\x07\x2d\x03\x06memory\x02\x00\x0ehandle_request\x00\x00\x0fhandle_response\x00\x01" +
	"\x0a\x09\x02\x04\x00\x42\x01\x0b\x02\x00\x0b" // i64.const 1; nothing

// siteKind says what a site serves for a page that has no file.
type siteKind int

const (
	multiPageSite siteKind = iota // the nearest 404.html
	singlePageApp                 // index.html
)

// useSite makes the function a site of the files in dir, which need not exist yet. The manifest's keys take precedence.
func (p *Project) useSite(dir string, kind siteKind) {
	m := p.Manifest
	p.staticDir = path.Clean(cmp.Or(m.Files, filepath.ToSlash(dir)))
	m.Wasm, m.Files = bundle.SiteWasm, p.staticDir
	if p.staticDir == "." {
		m.Files = "assets" // see manifestPath
	}

	m.Assets.HTMLHandling = cmp.Or(m.Assets.HTMLHandling, defaultHTMLHandling)
	switch {
	case m.Fallback != "" || m.NotFound != "" || m.Assets.NotFoundHandling != "":
	case kind == singlePageApp:
		m.Fallback = "index.html" // unlike not_found_handling, it does not answer a missing script with HTML
	default:
		m.Assets.NotFoundHandling = "404-page"
	}
}

// isSite reports whether the function has static files and no program.
func (p *Project) isSite() bool { return p.Manifest.Wasm == bundle.SiteWasm }

// detectSite handles a project in which no program has been found.
func (p *Project) detectSite() error {
	m := p.Manifest
	if p.mayBePageFolder() {
		return p.usePageFolder()
	}
	if m.Files == "" || expectsProgram(m) || p.hasNetlifyFunctions() {
		return nil
	}

	p.useSite(m.Files, multiPageSite)
	pkg, err := p.readPackage()
	if server := cmp.Or(p.findServerFile(pkg, nil), pkg.serverCommand()); server != "" {
		p.warn("only the files in %s are deployed, and the project's server (%s) does not run: if the site needs it, set source or [container] in %s",
			p.staticDir, server, bundle.ManifestName)
	}
	return err
}

// expectsProgram reports whether a manifest names a program, or has keys that only a program can use. Its files may then
// be that program's private data.
func expectsProgram(m *perigee.Manifest) bool {
	namesProgram := m.Wasm != "" || m.Container != nil
	hasResources := len(m.State)+len(m.SQL)+len(m.Blobs)+len(m.Objects)+len(m.On)+len(m.Outbound)+m.MaxDomains > 0
	return namesProgram || hasResources || len(m.Assets.RunWorkerFirst) > 0
}

// IsSiteManifest reports whether a path names a manifest with files and without a program.
func IsSiteManifest(file string) bool {
	if filepath.Base(file) != bundle.ManifestName {
		return false
	}

	text, _ := strict.ReadFile(file) // the caller reports an unusable file
	m, _, err := bundle.DecodeManifest(file, text)
	return err == nil && m.Files != "" && !expectsProgram(m)
}

func (p *Project) packSite() (*bundle.Archive, error) {
	if !exists(p.Dir, p.staticDir) {
		return nil, fmt.Errorf("the site's directory %s does not exist: %s", filepath.Join(p.Dir, p.staticDir), p.missingOutputAdvice())
	}
	if p.staticDir == "." {
		if err := p.checkPageFiles(); err != nil {
			return nil, err
		}
	}
	if exists(p.Dir, "netlify.toml") {
		p.warn("netlify.toml is ignored: move its rules to _redirects and _headers (see docs/write/websites.md)")
	}

	packed := *p.Manifest
	packed.Files = p.staticDir
	archive, err := p.packBundle(p.Dir, &packed, bundle.Contents{Wasm: []byte(siteModule), Selector: p.siteSelector()})
	if err != nil {
		return nil, err
	}
	archive.Notes = slices.Concat(p.warnings, archive.Notes)
	return archive, nil
}

func (p *Project) siteSelector() selection.Selector {
	if p.staticDir == "." {
		return p.pageFolderSelector()
	}
	return p.staticSelector()
}
