package project

import (
	"os"
	"regexp"
	"slices"
	"strings"
)

// embeddedVariablePattern matches the names whose values a framework's build writes into the pages.
var embeddedVariablePattern = regexp.MustCompile(`^(VITE|NEXT_PUBLIC|REACT_APP|VUE_APP|GATSBY|PUBLIC)_`)

// warnOfBuildVariables names the variables that the other platform gives to the build, and that a build here lacks. The
// pages would get a default instead, such as the address of an API on localhost.
func (p *Project) warnOfBuildVariables() {
	pkg, _ := p.readPackage() // detection has reported the error
	if p.Manifest.Build == "" && pkg.script("build") == "" {
		return
	}

	settings := p.Manifest.Build + "\n" + pkg.script("build")
	for _, file := range []string{".env", ".env.local", ".env.production", ".env.production.local"} { // frameworks read these
		settings += "\n" + string(p.readOptional(file))
	}

	missing := map[string][]string{}
	for _, v := range slices.Concat(p.start.Variables, p.start.Secrets) {
		_, isInShell := os.LookupEnv(v.Name)
		isForBuild := p.isSite() || embeddedVariablePattern.MatchString(v.Name)
		if isForBuild && !isInShell && !strings.Contains(settings, v.Name+"=") {
			missing[v.File] = append(missing[v.File], v.Name)
		}
	}

	for file, names := range inFileOrder(missing) {
		p.warnOfStartup("%s: the build does not get %s, so the pages may have wrong values: set each in the shell that builds, because [env] and secrets do not reach a build",
			file, strings.Join(names, ", "))
	}
}
