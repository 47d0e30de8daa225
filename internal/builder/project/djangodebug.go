package project

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
)

// Django's DEBUG shows a request's variables, and so the app's secrets, on each error page. The runtime refuses it once the
// settings are loaded (_perigee/server.py). This file finds the plain case in the text, for the commands that start no
// program, and for containers.

const (
	djangoDebugProblem = "DEBUG is on, so error pages show secrets to every visitor (django_debug = true in perigee.toml accepts that)"
	djangoDebugRemedy  = "DEBUG = False"

	djangoSettingsVariable = "DJANGO_SETTINGS_MODULE"
)

var (
	djangoDebugPattern           = regexp.MustCompile(`(?m)^DEBUG\s*=\s*True\s*(#.*)?$`)
	djangoDebugAssignmentPattern = regexp.MustCompile(`\bDEBUG\s*(:[^=\n]*)?=[^=]`)
	djangoSettingsModulePattern  = regexp.MustCompile(djangoSettingsVariable + `["']\s*(?:,|\]\s*=)\s*["']?([\w.]+)`)
)

func (p *Project) acceptsDjangoDebug() bool { return p.options.Dev || p.Manifest.DjangoDebug }

// hasUnacceptedDjangoDebug reports whether DEBUG is certain to be on. code is the text of the project's own modules.
func (p *Project) hasUnacceptedDjangoDebug(settingsFile string, code []byte) bool {
	if p.acceptsDjangoDebug() || p.hasVariable(djangoSettingsVariable) {
		return false
	}

	module := strings.ReplaceAll(strings.TrimSuffix(settingsFile, ".py"), "/", ".")
	selected := djangoSettingsModulePattern.FindAllSubmatch(code, -1)
	isOtherModule := func(match [][]byte) bool { return !strings.HasSuffix("."+module, "."+string(match[1])) }
	if len(selected) == 0 || slices.ContainsFunc(selected, isOtherModule) {
		return false
	}
	return djangoDebugPattern.Match(p.readOptional(settingsFile)) && len(djangoDebugAssignmentPattern.FindAll(code, 2)) == 1
}

func (p *Project) checkDjangoDebugInContainer() {
	for _, file := range p.glob("*/settings.py") {
		var modules [][]byte
		for _, name := range p.glob(strings.TrimSuffix(file, "settings.py") + "**/*.py") {
			modules = append(modules, p.readOptional(name))
		}
		if p.hasUnacceptedDjangoDebug(file, bytes.Join(modules, []byte("\n"))) {
			p.refuseDeploy("%s: %s: set %s", file, djangoDebugProblem, djangoDebugRemedy)
		}
	}
}
