package project

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// lacksPart records that the project would go live without one of its parts. Loading still succeeds, because a build
// command may create the part.
func (p *Project) lacksPart(format string, args ...any) {
	p.missingParts = append(p.missingParts, fmt.Errorf(format, args...))
}

// refuseDeploy records why the function would lose data or give wrong results. Only packing fails, so that the project still
// loads for a command such as `perigee secret set`. For `perigee dev`, it is a warning.
func (p *Project) refuseDeploy(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.refusals, text) {
		p.refusals = append(p.refusals, text)
	}
}

func (p *Project) checkRefusals() error {
	if len(p.refusals) == 0 || p.options.Dev {
		return nil
	}
	return p.withContainerLines(errors.New(strings.Join(p.refusals, "\n")))
}

// checkMissingParts refuses an incomplete project.
func (p *Project) checkMissingParts() error {
	return errors.Join(slices.Concat(p.obstacles, p.missingParts)...)
}

// checkComplete says why a source program cannot be packed whole as it is on disk.
func (p *Project) checkComplete() error {
	if len(p.obstacles) > 0 {
		return errors.Join(p.obstacles...)
	}
	for _, name := range []string{p.entryFile, p.staticDir} {
		if p.Manifest.Source != "" && !exists(p.Dir, name) {
			return fmt.Errorf("%s does not exist: %s", name, p.missingOutputAdvice())
		}
	}
	return errors.Join(p.missingParts...)
}

// checkUnbuiltAssets handles a Wrangler configuration without an assets directory. Cloudflare's Vite plugin supplies
// that key during the build.
func (p *Project) checkUnbuiltAssets(c *wrangler.Config) {
	if c.Assets == (wrangler.Assets{}) {
		return
	}

	report := p.warn
	if hasPages := exists(p.Dir, "index.html") || isDir(p.Dir, "public"); hasPages {
		report = p.lacksPart
	}
	report("%s: assets has no directory, so the Worker has no static files: set assets.directory, or %s", c.File, p.missingOutputAdvice())
}

// checkRustWorker refuses a workers-rs project before its long build, whose result is a script that loads WebAssembly.
func (p *Project) checkRustWorker() error {
	if m := p.Manifest; strings.Contains(m.Build, "worker-build") && exists(p.Dir, "Cargo.toml") && !m.RunsOnV8() {
		return errors.New(`a workers-rs project imports a .wasm file, which the default runtime cannot load: set runtime = "v8" in perigee.toml`)
	}
	return nil
}

const netlifyAdvice = "Netlify's functions and netlify.toml are not supported: call the handlers from one script that exports fetch, " +
	"and set source and files in perigee.toml (see docs/write/javascript.md)"

func (p *Project) hasNetlifyFunctions() bool {
	return isDir(p.Dir, "netlify", "functions") || isDir(p.Dir, "netlify", "edge-functions")
}

// hasAzureAPI reports whether the directory api has the functions of an Azure Static Web App.
func (p *Project) hasAzureAPI() bool { return exists(p.Dir, "api", "host.json") }

// explainMissingProgram names the kind of a project that has no entry point. It returns nil for an unknown kind.
func (p *Project) explainMissingProgram() error {
	if p.Manifest.Wasm != "" || p.Manifest.Container != nil {
		return nil
	}

	pkg, _ := p.readPackage() // detection has reported the error
	switch {
	case p.hasNetlifyFunctions(), exists(p.Dir, "netlify.toml"):
		return fmt.Errorf("%s: %s", p.Dir, netlifyAdvice)
	case p.start.Image != nil:
		return fmt.Errorf("%s: %s", p.platformImageSubject(), p.describePlatformImage())
	case len(p.start.OtherDirs) > 0 && pkg.platformCommand == "":
		return fmt.Errorf("found no program in %s: %s", p.Dir, p.otherDirsAdvice())
	case pkg.productionScript() != "":
		return fmt.Errorf("%s: cannot tell which file `%s` runs: %s", p.Dir, pkg.productionCommand(), cmp.Or(p.containerAdvice(pkg, output{}), noContainerLines))
	case pkg.platformCommand != "":
		return fmt.Errorf("%s: found no program for `%s` in %s: name its source file, or %s", p.Dir, pkg.platformCommand, p.start.Start.File, advice.Container)
	case len(p.start.Processes) > 0 && p.start.Start.Text == "":
		return fmt.Errorf("%s: %s has no web process: to publish a server, name its source file; "+
			"for a worker, write a [container] with protocol = \"none\" (docs/write/containers.md)", p.Dir, p.start.Processes[0].File)
	case pkg.otherBuildScript() != "" && p.Manifest.Build == "":
		command := source.PackageManagerOf(p.realDir).Run(pkg.otherBuildScript())
		return fmt.Errorf("%s has no server and no script named build: %s", p.Dir, manifestAdvice(fmt.Sprintf("build = %q", command)))
	case pkg.dependsOn("@11ty/eleventy") && p.Manifest.Build == "": // its guide adds no script
		return fmt.Errorf("%s uses Eleventy, but has no script named build: %s", p.Dir, manifestAdvice(`build = "npx @11ty/eleventy"`, `files = "_site"`))
	}
	return nil
}

// explainUnknownProject returns the error for a directory with neither a program nor a manifest. cause is the error
// from reading the manifest.
func (p *Project) explainUnknownProject(cause error) error {
	pages, projectFiles := p.suggestPagesDir(), p.projectFiles()
	switch {
	case pyproject.IsProject(p.Dir):
		return fmt.Errorf("cannot detect the entry point of the Python project in %s: name its file or module:attribute on the command line, or as source in %s",
			p.Dir, bundle.ManifestName)
	case len(projectFiles) > 0 && len(p.glob("index.{html,md,markdown}")) > 0:
		return fmt.Errorf("found no program in %s, and its pages may need a build or a server because of %s: %w\n"+
			"if the pages are finished, write files = \".\" in %s\n"+
			"if a tool generates the site, set build to its command and files to its output directory\n"+
			"if there is a server, name its source file, or %s",
			p.Dir, strings.Join(projectFiles, ", "), cause, bundle.ManifestName, advice.Container)
	case hasNativeProject(p.Dir), slices.ContainsFunc(p.glob("index.*"), serverLanguagePattern.MatchString):
		return fmt.Errorf("found no program in %s that runs as WebAssembly: name its source file, or %s: %w", p.Dir, advice.Container, cause)
	case pages != "":
		return fmt.Errorf("found no program or index.html in %s: if it is a static site, %s", p.Dir, manifestAdvice(fmt.Sprintf("files = %q", pages)))
	}
	return fmt.Errorf("no %s in %s: write one (name and wasm are enough), or name a source file or the directory of a Workers, Vercel, Lambda, Deno, Node.js, Python, Go, Rust or Spin project: %w",
		bundle.ManifestName, p.Dir, cause)
}
