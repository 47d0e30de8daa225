package project

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/startup"
)

// This file handles projects that have a build, and a server that no framework generates.

var browserCodePattern = regexp.MustCompile(`\b(document|window|customElements)\.\w|\.mount\(|\bimport\b.*\.(s?css|vue|svelte)["']`)

// hasOwnServer reports whether the entry point that detectEntry finds takes precedence over the framework's output.
func (p *Project) hasOwnServer(pkg packageFile, f *framework) bool {
	if f.ownsServerCode {
		return false
	}

	if started := p.startedFile(pkg); started != "" {
		return !slices.ContainsFunc(f.outputs, func(o output) bool {
			matches, _ := path.Match(o.server, started) // the table's patterns are valid
			return matches || slices.Contains([]string{started + ".js", started + "/index.js"}, o.server)
		})
	}

	entry := p.findEntry(pkg)
	if entry == "" {
		return false
	}

	code := p.readOptional(entry)
	isServer := serverCodePattern.Match(code) || pkg.serverPackage() != ""
	if !f.isBundler {
		return isServer && pkg.script("build") == "" // the framework is only one of its libraries
	}
	if p.isFrontEnd(entry) {
		return serverCodePattern.Match(code) || (isServer && exportsAppPattern.Match(code) && f.name == "")
	}
	return isServer || exportsAppPattern.Match(code) || (f.name == "" && handlerPattern.Match(code))
}

func (p *Project) isFrontEnd(file string) bool {
	hasJSX := strings.HasSuffix(file, "x")
	return hasJSX || browserCodePattern.Match(p.readOptional(file)) || p.isLoadedByIndexPage(file)
}

// mayImportServer reports whether the project has an entry point that shows no sign of running in a browser.
func (p *Project) mayImportServer(pkg packageFile) bool {
	entry := p.findEntry(pkg)
	return entry != "" && !p.isFrontEnd(entry)
}

// serverPackage returns a server framework that the project needs in production, or "".
func (f packageFile) serverPackage() string {
	for _, name := range serverPackages {
		if f.Dependencies[name] != nil {
			return name
		}
	}
	return ""
}

// hasOtherBackEnd reports whether the project's program is in another language.
func (p *Project) hasOtherBackEnd() bool {
	if p.platformStartsJavaScript() {
		return false
	}
	pythonApp, _ := p.findPythonApp()
	isComponent := exists(p.Dir, "Cargo.toml") || findWashConfig(p.Dir) != ""
	return pythonApp != "" || isComponent
}

// startedFile returns the script that runs in production, or "". A build's output need not exist.
func (p *Project) startedFile(pkg packageFile) string {
	names := slices.Concat(startup.GuessFiles(pkg.Scripts["start:prod"]), startup.GuessFiles(pkg.Scripts["start"]))
	if pkg.startedEntry != "" {
		names = slices.Insert(names, 0, pkg.startedEntry)
	}

	for _, name := range names {
		file := p.findScript(name)
		isUnbuilt := source.IsJavaScript(name) || isInOutputDir(name)
		if !strings.Contains(name, "node_modules/") && (file != "" || isUnbuilt) {
			return path.Clean(cmp.Or(file, name))
		}
	}
	return ""
}

func topDir(name string) string {
	top, _, _ := strings.Cut(path.Clean(name), "/")
	return top
}

func isInOutputDir(name string) bool {
	return slices.Contains([]string{"dist", "build", "out", ".output"}, topDir(name))
}

// addBuiltParts records which parts of a project with its own server come from the build script.
func (p *Project) addBuiltParts() {
	pkg, _ := p.readPackage() // detection has reported the error
	m := p.Manifest
	server := cmp.Or(p.startedFile(pkg), p.entryFile)
	hasJavaScriptServer := server != "" && (p.entryFile != "" || !p.hasOtherBackEnd())
	if pkg.script("build") == "" || !hasJavaScriptServer {
		return
	}

	isBuilt := !exists(p.Dir, server) || isInOutputDir(server) || p.IsGitignored(server)
	if isBuilt {
		p.buildOutputs = []string{server}
	}
	if p.entryFile == "" {
		p.refuse("the start script runs %s, which does not exist: correct the script, or %s", server, p.missingOutputAdvice())
		return
	}

	// The server finds these files by a path that it computes, or that Git ignores.
	var dirs []string
	f := p.findFramework(pkg)
	if isBuilt || f.name != "" {
		dirs = p.glob("{dist,build,out}/{client,public,static,browser,assets,prerendered,views}")
	}
	if f.name != "" && f.outputs != nil && m.Files == "" {
		pages := f.outputs[0].files
		p.buildOutputs = append(p.buildOutputs, pages)
		if exists(p.Dir, pages, "index.html") {
			dirs, p.builtPages = []string{pages}, pages
		}
	}
	if len(p.buildOutputs) == 0 {
		p.buildOutputs = p.outputsReadBy(pkg, server)
		dirs = slices.DeleteFunc(slices.Clone(p.buildOutputs), func(name string) bool { return !isDir(p.Dir, name) || isInPublicDir(name) })
	}
	if len(p.buildOutputs) == 0 || p.entryFile != server {
		return
	}

	p.Choice = "build output: the server " + server
	p.containerLines = p.findContainerLines(pkg, output{server: server, listens: true})
	mayIncludeFiles := !p.isWritten("include") && m.Files == "" && !m.RunsOnV8()
	if len(dirs) > 0 && mayIncludeFiles {
		m.Include = append(m.Include, dirs...)
		p.Choice += ", which can read " + strings.Join(dirs, ", ")
	}
}

var (
	outputPathPattern = regexp.MustCompile(`(?:static|sirv|join|resolve|readFile\w*|sendFile)\([^()\n]*["'](?:\.{0,2}/)?((?:\w+/)?(?:dist|build))["'/]`)
	builtAssetPattern = regexp.MustCompile(`(?m)(?:^|(?:-o|--out[\w-]*)[ =])\.?/?((?:public|static)/[\w./-]*(?:\.css|\.js|build|dist))\b`)
)

// outputsReadBy returns the built files that a server sends although it is not built itself, such as a style sheet.
func (p *Project) outputsReadBy(pkg packageFile, server string) (paths []string) {
	matches := slices.Concat(
		outputPathPattern.FindAllStringSubmatch(string(p.readOptional(server)), -1),
		builtAssetPattern.FindAllStringSubmatch(pkg.script("build")+"\n"+string(p.readOptional(".gitignore")), -1))
	for _, m := range matches {
		paths = append(paths, m[1])
	}

	slices.Sort(paths)
	return slices.Compact(paths)
}
