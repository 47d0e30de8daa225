package project

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
)

// outputDirs are the usual names of the directories that only a build writes.
var outputDirs = strings.Fields("dist build out _site .output .next .open-next .svelte-kit .vercel .cloudflare")

// RunsBuildScript reports whether a deploy runs the build script of package.json. It does not with a Wrangler
// file, whose build can select the environment.
func (p *Project) RunsBuildScript() bool {
	isConfigured := p.isWritten("build") || p.Manifest.Build != "" || (p.platform.HasWranglerConfig && p.cf == nil)
	return len(p.buildOutputs) > 0 && !isConfigured
}

// BuildScriptCommand returns the command for a project that RunsBuildScript.
func (p *Project) BuildScriptCommand() string {
	manager := source.PackageManagerOf(p.realDir)
	if p.cf != nil {
		return p.cfBuildCommand(manager)
	}
	return manager.Run("build")
}

// BuildDir returns the directory in which the manifest's build command runs.
func (p *Project) BuildDir() string {
	if filepath.IsAbs(p.buildDir) {
		return p.buildDir
	}
	return filepath.Join(p.Dir, p.buildDir)
}

// BuildEnvironment returns the variables that either kind of build needs.
func (p *Project) BuildEnvironment() []string {
	if p.cf == nil {
		return nil
	}
	return p.cf.environment()
}

// RealDir returns Dir as an absolute path without symbolic links.
func (p *Project) RealDir() string { return p.realDir }

// BuildOutputs returns the directories, or else the files, that only the build writes. They are relative to Dir.
func (p *Project) BuildOutputs() (paths []string) {
	if p.isSite() && len(p.buildOutputs) == 0 {
		if dir := p.generatedDirOf(p.staticDir); dir != "" {
			return []string{dir}
		}
	}

	for _, name := range p.buildOutputs {
		if dir := p.generatedDirOf(name); dir != "" {
			name = dir
		}
		paths = append(paths, filepath.Clean(name))
	}
	return paths
}

// generatedDirOf returns the part of a path up to a usual output directory, or else the part that Git ignores, or "".
func (p *Project) generatedDirOf(name string) string {
	if dir := outputDirOf(name); dir != "" {
		return dir
	}
	return p.gitignoredPartOf(name)
}

func outputDirOf(name string) string {
	parts := strings.Split(filepath.ToSlash(name), "/")
	parts = parts[:1+slices.IndexFunc(parts, func(part string) bool { return slices.Contains(outputDirs, part) })]
	if slices.Contains(parts, "src") || slices.Contains(parts, "node_modules") {
		return ""
	}
	return filepath.Join(parts...)
}

// IsGitignored reports whether Git ignores an existing path of the project.
func (p *Project) IsGitignored(name string) bool { return p.gitignoredPartOf(name) != "" }

func (p *Project) gitignoredPartOf(name string) string {
	if name == "" {
		return ""
	}

	return p.layoutSelector().GitignoredPart(filepath.ToSlash(filepath.Clean(name)))
}

// explainUnbuilt adds the next steps to the error of a project that lacks its build's output.
func (p *Project) explainUnbuilt(err error) error {
	isMissing := func(name string) bool { return !exists(p.Dir, name) }
	lacksOutput := slices.ContainsFunc(p.buildOutputs, isMissing) || (p.platform.HasWranglerConfig && p.checkComplete() != nil)
	if !lacksOutput || !p.options.BuildStarted.IsZero() {
		return err
	}

	err = errors.Join(err, source.CheckInstalled(p.realDir))
	if p.RunsBuildScript() {
		return fmt.Errorf("%w\n`perigee deploy` runs `%s`, but `check` and --no-build do not", err, p.BuildScriptCommand())
	}
	return err
}
