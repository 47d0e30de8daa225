package source

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// Node.js only fails on a require that it reaches. An app that selects one of several backends therefore runs without
// the packages of the others. When a build fails on such a call, the bundler repeats it with a module that throws.

var (
	unresolvedPattern = regexp.MustCompile(`^Could not resolve "(.*)"$`)
	noLoaderPattern   = regexp.MustCompile(`^No loader is configured for ".*" files: (.*)$`)

	importedPackagePattern = regexp.MustCompile(`^(@[\w.-]+/)?\w[\w.-]*`)
)

// missingModule is a name that a file requires, or a file that is not a module if name is empty.
type missingModule struct{ file, name string }

// deferMissingModules records the errors of a build that Node.js would raise later, and reports whether any is new.
func (p *resolver) deferMissingModules(problems []esbuild.Message) bool {
	known := len(p.missingModules)
	for _, m := range problems {
		at := m.Location
		if at == nil || p.platform.HasWranglerConfig || !strings.HasSuffix(strings.TrimSpace(at.LineText[:min(at.Column, len(at.LineText))]), "require(") {
			continue
		}
		file := filepath.Join(p.dir, at.File)
		if found := noLoaderPattern.FindStringSubmatch(m.Text); found != nil && !strings.Contains(at.LineText, filepath.Base(found[1])) {
			p.missingModules[missingModule{file: filepath.Join(p.dir, found[1])}] = true // matched by require('./folder/' + name)
		}
		if found := unresolvedPattern.FindStringSubmatch(m.Text); found != nil && !p.isNeeded(file, at.LineText, found[1]) {
			p.missingModules[missingModule{file, found[1]}] = true
		}
	}
	return len(p.missingModules) > known
}

// isNeeded reports whether a missing module is a mistake: the project depends on it, or its entry file always loads it.
func (p *resolver) isNeeded(file, line, name string) bool {
	isUnconditional := !strings.HasPrefix(line, " ") && !strings.HasPrefix(line, "\t") && !strings.HasPrefix(line, "if")
	return (file == p.entryFile && isUnconditional) || slices.ContainsFunc(dependenciesOf(p.dir), func(dependency string) bool {
		return name == dependency || strings.HasPrefix(name, dependency+"/")
	})
}

// setupMissingModules replaces the modules that deferMissingModules has recorded.
func (p *resolver) setupMissingModules(b esbuild.PluginBuild) {
	if len(p.missingModules) == 0 {
		return
	}
	b.OnResolve(esbuild.OnResolveOptions{Filter: `.*`, Namespace: "file"}, func(a esbuild.OnResolveArgs) (r esbuild.OnResolveResult, err error) {
		if a.Kind == esbuild.ResolveJSRequireCall && p.missingModules[missingModule{a.Importer, a.Path}] {
			r.Path, r.Namespace = fmt.Sprintf("Cannot find module '%s'", a.Path), throwOnLoadNamespace
			if !inNodeModules(a.Importer) {
				r.Warnings = []esbuild.Message{{Text: fmt.Sprintf("Could not resolve %q, so this call will throw if the program reaches it", a.Path)}}
			}
		}
		return r, nil
	})
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: "file"}, func(a esbuild.OnLoadArgs) (r esbuild.OnLoadResult, err error) {
		if p.missingModules[missingModule{file: a.Path}] {
			r = throwingModule("MODULE_NOT_FOUND", p.guestPath(a.Path)+" is not a JavaScript or JSON module")
		}
		return r, nil
	})
}

// resolvePackage returns the file that require(specifier) loads in dir, or "".
func (p *resolver) resolvePackage(dir, specifier string) (file string) {
	esbuild.Build(esbuild.BuildOptions{
		Stdin:         &esbuild.StdinOptions{},
		AbsWorkingDir: p.dir,
		Bundle:        true,
		LogLevel:      esbuild.LogLevelSilent,
		Platform:      esbuild.PlatformNode,
		Conditions:    []string{},
		MainFields:    []string{"main", "module"},
		Plugins: []esbuild.Plugin{{Name: "resolve", Setup: func(b esbuild.PluginBuild) {
			b.OnStart(func() (esbuild.OnStartResult, error) {
				if r := b.Resolve(specifier, esbuild.ResolveOptions{ResolveDir: dir, Kind: esbuild.ResolveJSRequireCall}); r.Namespace == "file" {
					file = r.Path
				}
				return esbuild.OnStartResult{}, nil
			})
		}}},
	})
	return file
}
