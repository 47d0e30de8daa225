package project

import (
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/builder/source"
)

// This file matches the files on disk against the table in frameworks.go. A project is loaded before and after its
// build, so a missing or unusable output is refused only when the project is packed.

const (
	timestampSlack = 2 * time.Second // file systems round modification times
	buildDuration  = 5 * time.Minute // outputs of this similar an age count as one build's, if its start is unknown
)

// detectBuildOutput configures a project whose program or site is what its framework builds.
func (p *Project) detectBuildOutput() error {
	pkg, err := p.readPackage()
	if err != nil {
		return err
	}
	f := p.findFramework(pkg)
	if f == nil || p.hasOwnServer(pkg, f) || (f.isBundler && p.hasOtherBackEnd()) {
		return nil
	}
	vercel, _, err := p.readVercelFile()
	if err != nil || p.followsVercelLayout(pkg, f, vercel) {
		return err
	}
	if !f.ownsServerCode {
		if err := p.detectPages(); err != nil || p.isDetected() {
			return err
		}
	}

	m := p.Manifest
	m.Build = cmp.Or(m.Build, vercel.BuildCommand)
	if !f.ownsServerCode { // the name of a Nitro project has never come from this file
		m.Name = cmp.Or(m.Name, toDNSLabel(vercel.Name))
	}
	if f.adapter != "" {
		p.BuildAdvice = fmt.Sprintf("if the build asks for an adapter, %s", p.adapterAdvice(f))
	}

	found, since := p.findOutput(f)
	wroteNoSite := found.files == "" && !p.options.BuildStarted.IsZero()
	wroteNothing := wroteNoSite && p.findWritten(serverOutputs, since) == ""
	if wroteNothing && f.name == "" && p.mayImportServer(pkg) {
		return nil
	}
	p.recordOutputs(pkg, f, found)

	namesSite := m.Files != "" && !expectsProgram(m)
	switch {
	case found.server != "":
		p.useServer(pkg, f, found, since)
	case namesSite && found.isSinglePage:
		p.useSite(m.Files, singlePageApp)
	case namesSite && !f.ownsServerCode:
		return p.detectSite()
	case found.files != "":
		return p.useBuiltSite(pkg, f, found, since)
	default:
		p.refuseWithoutOutput(pkg, f, since)
	}
	return nil
}

// findOutput returns the preferred output of the latest build, or the zero output. Files from before the returned
// time are left over from other builds.
func (p *Project) findOutput(f *framework) (_ output, since time.Time) {
	var present []output
	var paths []string
	for _, o := range f.outputs {
		if o, ok := p.locate(o); ok {
			present, paths = append(present, o), append(paths, o.mainPath())
		}
	}

	// A build that has nothing to do may leave its output as it is.
	latest := p.lastWritten(append(paths, p.glob(serverOutputs)...)...)
	since = latest.Add(-buildDuration)
	if !p.options.BuildStarted.IsZero() {
		started := p.options.BuildStarted.Add(-timestampSlack)
		if latest.After(started) || p.lastWritten(p.glob(signsOfMovedOutput)...).After(latest) {
			since = started
		}
	}

	for _, o := range present {
		if p.lastWritten(o.mainPath()).After(since) {
			return o, since
		}
	}
	return output{}, since
}

// signsOfMovedOutput are a build's settings, and pages in other directories.
const signsOfMovedOutput = "{*.config.*,.*.{js,cjs,mjs},_config.yml,package.json,angular.json,*/index.html}"

func (o output) mainPath() string { return cmp.Or(o.server, o.files) }

// locate resolves an output's pattern, and reports whether the output exists.
func (p *Project) locate(o output) (output, bool) {
	if o.server != "" {
		if files := p.glob(o.server); len(files) == 1 { // several are parts of one app, of which Perigee could run only one
			o.server = files[0]
		}
		fitsPreset := o.nitroPresets == "" || slices.Contains(strings.Fields(o.nitroPresets), p.nitroPreset())
		return o, fitsPreset && exists(p.Dir, o.server)
	}

	dirs := p.glob(o.files)
	if len(dirs) != 1 {
		return o, false
	}
	o.files = dirs[0]

	// Most tools take public/ as an input.
	if o.files == publicDir && !p.IsGitignored(publicDir) {
		return o, false
	}
	if !exists(p.Dir, o.files, o.fallback) {
		o.fallback = ""
	}
	return o, o.fallback != "" || exists(p.Dir, o.files, "index.html")
}

// lastWritten returns the latest modification at or below the paths.
func (p *Project) lastWritten(paths ...string) (latest time.Time) {
	p.visit(paths, func(info fs.FileInfo) {
		if info.ModTime().After(latest) {
			latest = info.ModTime()
		}
	})
	return latest
}

func (p *Project) visit(paths []string, do func(fs.FileInfo)) {
	for _, name := range paths {
		_ = filepath.Walk(filepath.Join(p.realDir, name), func(_ string, info fs.FileInfo, err error) error { // packing reports errors
			if err == nil {
				do(info)
			}
			return nil
		})
	}
}

// recordOutputs says that the build script has to run.
func (p *Project) recordOutputs(pkg packageFile, f *framework, found output) {
	if pkg.script("build") == "" || f.outputs == nil {
		return
	}
	if found.files == "" {
		found = f.outputs[0]
	}
	p.buildOutputs = []string{cmp.Or(found.server, p.Manifest.Files, found.files)}
}

func (p *Project) useServer(pkg packageFile, f *framework, o output, since time.Time) {
	m := p.Manifest
	p.entryFile, p.isFrameworkServer = o.server, true
	p.containerLines = p.findContainerLines(pkg, o)
	p.checkServerOutput(f, o, since)

	p.Choice = fmt.Sprintf("%s: the server %s", f.title(), o.server)
	if isDir(p.Dir, o.files) {
		p.Choice += " with the files in " + o.files
	}
	for name, value := range o.env {
		p.setVariable(name, value)
	}

	if o.listens {
		p.platform.Node = true
		p.includeBuiltFiles(o.files)
		if o.prerendered != "" && isDir(p.Dir, o.prerendered) {
			m.Include = append(m.Include, o.prerendered)
		}
		return
	}

	p.serveBuiltFiles(o.files)
	p.platform.HandlerPackage = o.handlerPackage

	// Unlike Nitro, the other builds leave their packages for Node.js to resolve. On V8, React has to be told that.
	p.platform.Node = o.nitroPresets == "" && !m.RunsOnV8()
	if m.RunsOnV8() && bytes.Contains(p.readOptional(o.server), []byte("renderToPipeableStream")) {
		p.platform.Alias = map[string]string{"react-dom/server": "react-dom/server.node"}
	}
}

func (f *framework) title() string { return cmp.Or(f.name, "build output") }

// includeBuiltFiles lets a framework's server read its static files, so that its rules for headers apply. Nodes serve
// those that do not fit into its memory.
func (p *Project) includeBuiltFiles(dir string) {
	if p.Manifest.Files != "" || !isDir(p.Dir, dir) {
		return
	}

	var size int64
	p.visit([]string{dir}, func(info fs.FileInfo) {
		if !info.IsDir() {
			size += info.Size()
		}
	})
	if size <= source.MaxIncludedBytes {
		p.Manifest.Include = append(p.Manifest.Include, dir)
		return
	}

	p.warn("%s is too large for the server's memory, so nodes serve it to every client, without the server's headers and middleware", dir)
	p.serveBuiltFiles(dir)
}

// serveBuiltFiles has nodes serve a directory in front of the program.
func (p *Project) serveBuiltFiles(dir string) {
	m := p.Manifest
	if m.Files != "" || !isDir(p.Dir, dir) {
		return
	}

	// The routers link to a prerendered about/index.html as /about.
	p.staticDir = dir
	m.Assets.HTMLHandling = cmp.Or(m.Assets.HTMLHandling, "drop-trailing-slash")
}

func (p *Project) useBuiltSite(pkg packageFile, f *framework, o output, since time.Time) error {
	if p.isSinglePageApp(o) {
		o.fallback = cmp.Or(o.fallback, "index.html")
	}
	p.checkSiteOutput(pkg, f, o, since)
	if len(p.obstacles) > 0 {
		return nil
	}

	p.Choice = fmt.Sprintf("%s: the static site in %s", f.title(), o.files)
	if p.isVercelProject() {
		p.staticDir = o.files
		return p.detectVercel()
	}

	kind := multiPageSite
	if o.fallback != "" {
		kind, p.Choice = singlePageApp, fmt.Sprintf("%s: the single-page app in %s", f.title(), o.files)
	}

	m := p.Manifest
	hasOwnRules := !m.Assets.IsZero() || m.NotFound != ""
	if o.fallback != "index.html" && !hasOwnRules {
		m.Fallback = cmp.Or(m.Fallback, o.fallback)
	}
	p.useSite(o.files, kind)
	return nil
}

// isSinglePageApp also recognizes the apps of other tools, whose only page loads a script.
func (p *Project) isSinglePageApp(o output) bool {
	if o.isSinglePage || o.hasAllPages {
		return o.isSinglePage
	}
	return len(p.glob(o.files+"/**/*.html")) == 1 && bytes.Contains(p.readOptional(path.Join(o.files, "index.html")), []byte("<script"))
}
