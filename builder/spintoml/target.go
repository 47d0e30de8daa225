package spintoml

import (
	"regexp"
	"strings"
)

const (
	cargoBuild      = "cargo build"
	componentTarget = "wasm32-wasip2"
)

var (
	// moduleTargetPattern matches Rust's target for core modules, and its former name.
	moduleTargetPattern = regexp.MustCompile(`\bwasm32-wasi(p1)?\b`)

	// nextProgramPattern matches the program of each further command in a line of the shell.
	nextProgramPattern = regexp.MustCompile(`(?:&&|\|\|?|;|\n)\s*(?:sh -c ')?(cargo \w+|[^\s;']+)`)
)

// BuildComponent changes the target of a Cargo build that would make a core module. Spin adapts such a module when it
// loads it, and the same source also compiles to a component.
func (a *App) BuildComponent() {
	_, rest, usesCargo := strings.Cut(a.Build, cargoBuild)
	isComponent := strings.Contains(a.Source, componentTarget) // Any module is then a by-product, such as a plugin.
	if !usesCargo || isComponent || !moduleTargetPattern.MatchString(rest+" "+a.Source) || mayProcessModule(rest) {
		return
	}

	if !moduleTargetPattern.MatchString(a.Build) { // The target comes from Cargo's configuration.
		a.Build = strings.ReplaceAll(a.Build, cargoBuild, cargoBuild+" --target "+componentTarget)
	}
	a.Build = moduleTargetPattern.ReplaceAllString(a.Build, componentTarget)
	a.Source = moduleTargetPattern.ReplaceAllString(a.Source, componentTarget)
}

// mayProcessModule reports whether the rest of a command line runs a tool that may need the core module, for example to
// make a component of it.
func mayProcessModule(rest string) bool {
	for _, match := range nextProgramPattern.FindAllStringSubmatch(rest, -1) {
		switch match[1] {
		case cargoBuild, "cd", "cp", "exit", "mkdir", "mv":
		default:
			return true
		}
	}
	return false
}
