package project

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/advice"
)

// This file refuses a project that would not start as it does on its own platform, until its owner confirms what runs.

// isProgramConfirmed reports whether something else than a start command says what the function runs.
func (p *Project) isProgramConfirmed() bool {
	if p.isFrameworkServer { // with source, it would lose what its framework's entry provides
		return p.Manifest.Declines(perigee.AdoptCommands)
	}
	if p.isSite() {
		return p.isWritten("files")
	}
	return p.start.isEntryNamed || p.isServerless() || p.platform.Functions != nil || p.entryFile == ""
}

// doubt records a way in which the function would differ from the project's server. It is only a warning if the owner has
// chosen the program.
func (p *Project) doubt(format string, args ...any) {
	if p.isProgramConfirmed() {
		p.warnOfStartup(format, args...)
	} else {
		p.start.doubts = append(p.start.doubts, fmt.Sprintf(format, args...))
	}
}

// refuseGuess turns all doubts into one refusal.
func (p *Project) refuseGuess() {
	if len(p.start.doubts) == 0 {
		return
	}

	doubts := strings.Join(p.start.doubts, "\n")
	switch {
	case p.isSite():
		p.refuseDeploy("%s\nto publish only the files in %s, %s", doubts, p.staticDir, manifestAdvice(p.scriptBuildLine(), fmt.Sprintf("files = %q", p.staticDir)))
	case p.isFrameworkServer:
		p.refuseDeploy("%s\nto serve only %s, set adopt.commands = false in perigee.toml, or %s", doubts, p.entryFile, advice.Container)
	case p.start.Start.Doubt != "": // the file that was found may be any of the programs
		p.refuseDeploy("%s\nto run only one program, which is then public, set source in perigee.toml to its file, or %s", doubts, advice.Container)
	default:
		p.refuseDeploy("%s\nto serve only %s, %s\nfor the whole command, %s", doubts, p.entryFile, manifestAdvice(p.confirmingLines()...), advice.Container)
	}
}

// confirmingLines name the detected program, and what a project gets only if its program is detected.
func (p *Project) confirmingLines() []string {
	name := filepath.ToSlash(p.entryFile)
	if p.pythonAppAttribute != "" {
		name = strings.ReplaceAll(strings.TrimSuffix(name, ".py"), "/", ".") + ":" + p.pythonAppAttribute
	}

	lines := []string{fmt.Sprintf("source = %q", name), p.scriptBuildLine()}
	if len(p.Manifest.Include) > 0 && !p.isWritten("include") {
		lines = append(lines, "include = "+tomlList(p.Manifest.Include))
	}
	return lines
}

// scriptBuildLine is buildLine if the build script runs without it, and otherwise "".
func (p *Project) scriptBuildLine() string {
	if !p.RunsBuildScript() {
		return ""
	}
	return p.buildLine()
}
