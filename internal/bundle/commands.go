package bundle

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/command"
)

const maxReleaseBytes = 1024

// checkCommands checks the keys release, args and commands.
func (c *manifestChecker) checkCommands(m *perigee.Manifest) {
	if len(m.Release) > maxReleaseBytes {
		c.addProblem("release", "the command has %d bytes: use at most %d, or put it in a script", len(m.Release), maxReleaseBytes)
	} else if _, err := command.Parse(m.Release); m.Release != "" && err != nil {
		if m.Container != nil {
			err = command.CheckForContainer(m.Release)
		}
		c.addProblem("release", "%v", err)
	}

	if len(m.Args) > 0 && m.Source != "" && !strings.HasSuffix(m.Source, ".go") {
		c.addProblem("args", "only Go programs and WebAssembly modules take arguments: use [env] instead")
	} else if err := command.CheckArgs(m.Args); err != nil {
		c.addProblem("args", "%v", err)
	}

	isJavaScript := m.Source != "" && !strings.HasSuffix(m.Source, ".py") && !strings.HasSuffix(m.Source, ".go")
	if len(m.Commands) > 0 && !isJavaScript {
		c.addProblem("commands", "only a JavaScript function has to list the files that commands can run: remove the key")
	}
	for i, pattern := range m.Commands {
		c.addIfError(fmt.Sprintf("commands[%d]", i), checkPath(pattern))
	}
}
