package project

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/builder/wrangler"
)

// kind configures a project and reports true if the project is of that kind.
type kind func() (found bool, err error)

// detection is one search for the kind of a project.
type detection struct {
	*Project

	file        string            // the entry point on the command line; "" = none
	hasManifest bool              // perigee.toml exists
	production  *perigee.Manifest // the manifest without an environment
}

// kinds lists the kinds of project. The first that fits applies.
func (d detection) kinds() []kind {
	return []kind{
		// The manifest, the command line or a platform's configuration says what the project is.
		d.module,
		when(func() bool { return d.isSpinApp(d.file) }, func() error { return d.applySpin(d.production) }),
		d.container,
		func() (bool, error) { return d.detectCloudflareConfig(d.file) },
		when(d.hasPublishDir, d.usePublishDir),
		when(func() bool { return d.prefersPageFolder(d.file) }, d.usePageFolder),
		when(func() bool { return d.prefersWash(d.file) }, func() error { return d.applyWash(d.production) }),
		d.namedPythonOrGo,
		d.worker,
		d.namedScript,

		// The project's files show where its program is.
		d.search(d.detectLambda),
		d.search(d.detectGo),
		d.search(d.detectVercelPython),
		d.search(d.detectPythonProject),
		d.search(d.detectBuildOutput),
		d.search(d.detectPages),
		d.search(d.detectVercel),
		d.search(d.detectEntry),
		d.search(d.detectPython),
		d.unbuiltServer,

		// Projects in other languages can have a Cargo.toml too, and any project can have pages.
		d.crate,
		func() (bool, error) { return true, d.detectSite() },
	}
}

// detect configures the project for its kind.
func (d detection) detect() error {
	for _, try := range d.kinds() {
		if found, err := try(); found || err != nil {
			return err
		}
	}
	return nil
}

// when returns a kind that can be recognized before it is applied.
func when(fits func() bool, apply func() error) kind {
	return func() (bool, error) {
		if !fits() {
			return false, nil
		}
		return true, apply()
	}
}

// search returns a kind that fits if find comes upon a program or a site.
func (d detection) search(find func() error) kind {
	return func() (bool, error) {
		if err := find(); err != nil || !d.isDetected() {
			return false, err
		}

		hasPlatform := d.platform.Functions != nil || d.platform.HasWranglerConfig || d.isFrameworkServer || d.isSite()
		if !hasPlatform && !source.IsPython(d.entryFile) && !isGo(d.entryFile) {
			d.addBuiltParts()
		}
		d.completeProgram()
		return true, nil
	}
}

func (d detection) module() (bool, error) {
	m := d.Manifest
	return m.Container == nil && m.Wasm != "" && m.Source == "", nil
}

func (d detection) container() (found bool, err error) {
	m := d.Manifest
	if m.Container != nil || (m.Source == "" && d.file == "" && wrangler.Find(d.Dir) == "") {
		err = d.detectLambdaContainer()
	}
	return m.Container != nil, err
}

// hasPublishDir reports whether the project is a static site of render.yaml, and nothing else says what it is.
func (d detection) hasPublishDir() bool {
	m := d.Manifest
	isConfigured := d.file != "" || m.Files != "" || expectsProgram(m) || wrangler.Find(d.Dir) != "" || d.isVercelProject()
	return d.start.PublishDir != "" && d.start.PublishDir != "." && !isConfigured && !m.Declines(perigee.AdoptCommands)
}

func (d detection) usePublishDir() error {
	dir := d.start.PublishDir
	d.Manifest.Files, d.staticDir = dir, dir
	d.adopt(startup.RenderFile, "the directory "+dir)
	d.recordAdoption(perigee.AdoptCommands, "the staticPublishPath "+dir+" of render.yaml", func(live *perigee.Manifest) bool { return live.Files == dir })

	if err := d.detectBuildOutput(); err != nil || d.isDetected() {
		return err
	}
	d.useSite(dir, multiPageSite)
	return nil
}

func (d detection) namedPythonOrGo() (bool, error) {
	if err := d.resolvePythonReference(); err != nil {
		return false, err
	}

	entry := cmp.Or(d.entryFile, d.file)
	if !source.IsPython(entry) && !isGo(entry) {
		return false, nil
	}
	d.entryFile = entry
	return true, nil
}

func (d detection) worker() (bool, error) {
	if wrangler.Find(d.Dir) == "" {
		return false, nil
	}
	c, err := d.loadWrangler()
	if c == nil {
		return false, err
	}

	if d.file == "" || d.hasManifest || c.Main == "" || d.relativeToProject(c.File, c.Main) == filepath.ToSlash(d.file) {
		invalid := d.applyWrangler(c, d.file)
		return true, errors.Join(d.checkWorkerLanguage(c), err, invalid) // the most serious obstacle comes first
	}
	if err != nil {
		return false, err
	}

	d.warn("the configuration in %s is ignored, because it names a different entry point (%s) than the file you gave", c.File, c.Main)
	if filepath.Dir(d.file) == "." {
		return false, nil
	}
	d.entryFile = c.Main // signals to loadEnclosingProject that the file belongs to another project
	return true, nil
}

func (d detection) namedScript() (bool, error) {
	d.entryFile = cmp.Or(d.entryFile, d.file)
	if d.entryFile == "" {
		return false, nil
	}

	if slices.Contains(strings.Split(filepath.ToSlash(d.entryFile), "/"), "_worker.js") { // a Pages project needs no configuration
		d.staticIgnoreRules = pagesPrivateFiles
	}
	d.completeProgram()
	return true, nil
}

// unbuiltServer is a project whose start script runs a file that its build has yet to write.
func (d detection) unbuiltServer() (bool, error) {
	d.addBuiltParts()
	return d.isDetected(), nil
}

func (d detection) crate() (bool, error) {
	err := d.detectCargo()
	return d.cargoArtifact != "", err
}

// completeProgram adds what a program needs, whether it was named or found.
func (p *Project) completeProgram() {
	if source.IsJavaScript(p.entryFile) && !p.isFrameworkServer {
		p.detectVercelFunction()
	}
	if p.runsNitroServer() && !p.isFrameworkServer {
		p.includeBuiltFiles(nitroPublicDir)
	}
}

// isDetected reports whether the search for the function's program is over.
func (p *Project) isDetected() bool {
	return p.entryFile != "" || p.platform.Functions != nil || p.isSite()
}
