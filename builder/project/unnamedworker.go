package project

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
)

// This file finds the program of a Wrangler configuration that has neither main nor assets.

var wranglerDeployPattern = regexp.MustCompile(`\bwrangler(?:@\S+)? (?:deploy|publish)\b[^&;|]*?\s["']?([\w./-]+\.[cm]?[jt]sx?)\b`)

// findUnnamedWorker takes the file that a script passes to Wrangler, or else the server that a framework has built.
func (p *Project) findUnnamedWorker() {
	if p.entryFile != "" || p.staticDir != "" {
		return
	}

	pkg, _ := p.readPackage() // an invalid file is no evidence
	for _, name := range append([]string{"deploy"}, slices.Sorted(maps.Keys(pkg.Scripts))...) {
		if m := wranglerDeployPattern.FindStringSubmatch(pkg.script(name)); m != nil {
			p.entryFile = m[1]
			return
		}
	}

	if f := p.findFramework(pkg); f != nil {
		if found, since := p.findOutput(f); found.server != "" {
			p.recordOutputs(pkg, f, found)
			p.useServer(pkg, f, found, since)
		}
	}
}

// unnamedWorkerAdvice is the next step if findUnnamedWorker has found nothing.
func (p *Project) unnamedWorkerAdvice() string {
	pkg, _ := p.readPackage() // an invalid file is no evidence
	isBuilt := slices.ContainsFunc(outputDirs, func(dir string) bool { return isDir(p.Dir, dir) })
	if pkg.script("build") != "" && !isBuilt {
		return "if a framework generates them, " + buildFirstAdvice + "; otherwise set source there to the Worker's file"
	}
	if entry := p.findEntry(pkg); entry != "" {
		return fmt.Sprintf("if %s is the Worker, %s", entry, manifestAdvice(fmt.Sprintf("source = %q", entry)))
	}
	return "set source in perigee.toml to the Worker's file, or assets.directory in this file to the site's directory"
}
