package project

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

// checkoutDuration is how much later than a committed output a checkout may write its source.
const checkoutDuration = time.Second

// unbuiltDirs are the directories of a package that its build is unlikely to read.
var unbuiltDirs = strings.Fields("test tests __tests__ e2e coverage migrations")

// staleOutputWarnings names the deployed outputs that are older than their source. It needs Inputs.
func (p *Project) staleOutputWarnings() (warnings []string) {
	if !p.options.BuildStarted.IsZero() {
		return nil
	}

	outputs := p.deployedOutputs()
	for _, output := range outputs {
		pkg, written := p.packageThatBuilds(output), p.newestFileTime(output)
		if pkg == "" || written.IsZero() {
			continue
		}
		mayBeCommitted := output == "." || (!strings.HasPrefix(output, ".") && !p.IsGitignored(output))
		if mayBeCommitted {
			written = written.Add(checkoutDuration)
		}

		if newer := p.findNewerSource(pkg, written, outputs); newer != "" {
			if output == "." {
				output, newer = p.Dir, filepath.Join(p.Dir, newer)
			}
			warnings = append(warnings, fmt.Sprintf("the build's output %s is older than %s: %s", output, newer, p.rebuildAdvice(pkg)))
		}
	}
	return warnings
}

// deployedOutputs returns the generated directories from which the bundle has files.
func (p *Project) deployedOutputs() []string {
	if p.isOutputOfEnclosingPackage() {
		return []string{"."}
	}

	outputs := append(p.BuildOutputs(), p.generatedDirOf(p.entryFile), p.generatedDirOf(p.staticDir))

	// Git also ignores local settings and data, so only the name counts for the other files.
	for _, name := range p.Manifest.Include {
		outputs = append(outputs, outputDirOf(name))
	}
	for _, file := range p.Inputs {
		name, _ := filepath.Rel(p.realDir, file) // cannot fail: both paths are absolute
		outputs = append(outputs, outputDirOf(name))
	}
	if c := p.Manifest.Container; c != nil {
		outputs = append(outputs, outputDirOf(c.Add))
	}

	outputs = slices.DeleteFunc(outputs, func(name string) bool { return name == "" })
	return slices.Compact(slices.Sorted(slices.Values(outputs)))
}

// isOutputOfEnclosingPackage reports whether the project's whole directory is generated, as in `perigee deploy dist`.
func (p *Project) isOutputOfEnclosingPackage() bool {
	pkg := p.packageThatBuilds(".")
	if pkg == "" || p.Manifest.Build != "" || len(p.buildOutputs) > 0 {
		return false
	}

	name, _ := filepath.Rel(pkg, p.realDir) // cannot fail: both paths are absolute
	return outputDirOf(name) != ""
}

// packageThatBuilds returns the directory of the package that contains an output, or "" if it has no build.
func (p *Project) packageThatBuilds(output string) string {
	for dir := range source.Ancestors(filepath.Dir(filepath.Join(p.realDir, output))) {
		if dir == p.realDir && (p.Manifest.Build != "" || p.cf != nil) {
			return dir
		}
		if !exists(dir, "package.json") {
			continue
		}

		pkg, _ := (&Project{Dir: dir}).readPackage() // an invalid file has no scripts
		if pkg.script("build") != "" {
			return dir
		}
		break
	}
	return ""
}

// newestFileTime looks at all files below a path, because an incremental build rewrites only some. A directory's own
// time also changes without a build.
func (p *Project) newestFileTime(name string) (newest time.Time) {
	p.visit([]string{name}, func(info fs.FileInfo) {
		if info.Mode().IsRegular() && info.ModTime().After(newest) {
			newest = info.ModTime()
		}
	})
	return newest
}

// findNewerSource returns a source file of a package that has changed after a time, or "".
func (p *Project) findNewerSource(pkg string, after time.Time, outputs []string) string {
	for _, e := range selection.ForLayout(pkg, p.files).Find(".") {
		file := filepath.Join(pkg, e.Name)
		info, err := os.Stat(file)
		isNewer := err == nil && info.ModTime().After(after)
		if !isNewer || e.Reason != "" || !p.mayAffectBuild(e.Name) {
			continue
		}

		name, _ := filepath.Rel(p.realDir, file) // cannot fail: both paths are absolute
		isOutput := slices.ContainsFunc(outputs, func(output string) bool { return source.Contains(output, name) })
		isDeployedAsItIs := slices.Contains(p.Inputs, file)
		if !isOutput && !isDeployedAsItIs {
			return name
		}
	}
	return ""
}

// mayAffectBuild judges a file by its path in a package. The top directory also has notes, logs and settings of other tools.
func (p *Project) mayAffectBuild(name string) bool {
	top, _, isNested := strings.Cut(name, "/")
	switch {
	case strings.Contains(name, ".test.") || strings.Contains(name, ".spec.") || strings.HasSuffix(name, ".d.ts"):
		return false
	case isNested:
		return !slices.Contains(unbuiltDirs, top) && outputDirOf(name) == ""
	case strings.HasPrefix(name, "wrangler."):
		isCopiedByBuild := filepath.Dir(wrangler.Find(p.realDir)) != p.realDir
		return p.platform.HasWranglerConfig && isCopiedByBuild
	}
	return source.IsJavaScript(name) || slices.Contains([]string{".html", ".css", ".vue", ".svelte"}, filepath.Ext(name))
}

func (p *Project) rebuildAdvice(pkg string) string {
	command := source.PackageManagerOf(pkg).Run("build")
	switch {
	case p.Manifest.Build != "":
		return fmt.Sprintf("run `%s`, as a deploy does without --no-build", source.CommandIn(p.BuildDir(), p.Manifest.Build))
	case pkg != p.realDir:
		return fmt.Sprintf("run `%s`", source.CommandIn(pkg, command))
	case p.RunsBuildScript():
		return fmt.Sprintf("run `%s`, as a deploy does without --no-build", source.CommandIn(p.Dir, p.BuildScriptCommand()))
	}
	return fmt.Sprintf("build it again, or name its command in perigee.toml so that each deploy does, as in build = %q", command)
}
