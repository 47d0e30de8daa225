package project

import (
	"bytes"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/exposure"
)

// Django's DEBUG shows a request's variables, and so the app's secrets, on each error page. The runtime refuses it once the
// settings are loaded (_perigee/server.py). This file finds the plain case in the text, for the commands that start no
// program, and for containers.

const (
	djangoDebugProblem = "DEBUG is on, so error pages show secrets to every visitor (django_debug = true in perigee.toml accepts that)"
	djangoDebugRemedy  = "DEBUG = False"
)

func (p *Project) acceptsDjangoDebug() bool { return p.options.Dev || p.Manifest.DjangoDebug }

// hasUnacceptedDjangoDebug reports whether DEBUG is certain to be on. code is the text of the project's own modules.
func (p *Project) hasUnacceptedDjangoDebug(settingsFile string, code []byte) bool {
	return !p.acceptsDjangoDebug() && exposure.EnablesDjangoDebug(p.Manifest, settingsFile, p.readOptional(settingsFile), code)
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
