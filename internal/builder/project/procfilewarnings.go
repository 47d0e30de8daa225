package project

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

var (
	procfileLinePattern     = regexp.MustCompile(`(?m)^([\w-]+):[ \t]*(\S.*?)\s*$`)
	shellWrapperPattern     = regexp.MustCompile(`^(?:\S*/)?(?:ba)?sh -\w*c ["'](.*)["']$`)
	commandSeparatorPattern = regexp.MustCompile(`\s*(?:&&|;|\s&\s)\s*`)
	shellScriptPattern      = regexp.MustCompile(`^(?:ba)?sh\s|^\S+\.sh\b`)
)

// procfileWarnings names the commands of a Procfile that do not run. The function takes the place of the server, which
// is the last command of the process web.
func (p *Project) procfileWarnings() (warnings []string) {
	text, _ := strict.ReadThirdPartyConfig(filepath.Join(p.Dir, "Procfile")) // the file is optional
	for _, line := range procfileLinePattern.FindAllStringSubmatch(string(text), -1) {
		switch process, command := line[1], line[2]; process {
		case "release":
			if p.hasProcfileRelease && !defaults.ProcfileRelease.AppliesTo(p.Manifest) {
				warnings = append(warnings, fmt.Sprintf("Procfile: the release command `%s` does not run with the defaults of release %s: set release in perigee.toml to run it, or to \"\" to keep it off", command, p.Manifest.Compatibility))
			}
		case "web":
			commands := commandSeparatorPattern.Split(strings.TrimRight(shellWrapperPattern.ReplaceAllString(command, "$1"), "; "), -1)
			if last := len(commands) - 1; !shellScriptPattern.MatchString(commands[last]) {
				commands = commands[:last]
			}
			for _, skipped := range slices.DeleteFunc(commands, func(c string) bool { return strings.HasPrefix(c, "cd ") }) {
				warnings = append(warnings, fmt.Sprintf("Procfile: the command `%s` of the process web does not run: in perigee.toml, set build to a command that creates files, and release to one that migrates a database", skipped))
			}
		default:
			warnings = append(warnings, fmt.Sprintf("Procfile: the process %s (`%s`) does not run: use a queue or a schedule for background work (see docs/write/triggers.md)", process, command))
		}
	}
	return warnings
}

// warnOfProcfileWorkers names the processes of a Procfile that a container's server does not replace.
func (p *Project) warnOfProcfileWorkers() {
	text, _ := strict.ReadThirdPartyConfig(filepath.Join(p.Dir, "Procfile")) // the file is optional
	for _, line := range procfileLinePattern.FindAllStringSubmatch(string(text), -1) {
		if process := line[1]; process != "web" && process != "release" && !p.Manifest.IsBackgroundWorker() {
			p.warn("Procfile: the process %s (`%s`) does not run in this function: deploy it as another one, with container.protocol = \"none\" (see docs/write/containers.md)", process, line[2])
		}
	}
}
