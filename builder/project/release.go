package project

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// applyRelease takes the release command from another platform's file. One that cannot run is refused,
// because the revision would otherwise serve without its migrations.
func (p *Project) applyRelease() error {
	m, line := p.Manifest, p.start.Release
	if line.Text == "" || p.isWritten("release") {
		return nil
	}

	release, err := p.convertRelease(line.Text)
	switch {
	case line.File != startup.Procfile:
		p.applyBlueprintRelease(line, release, err)
	case err != nil:
		return fmt.Errorf(`release in the Procfile: %w; to replace that line, set release in perigee.toml, or release = "" to run nothing`, err)
	default:
		m.Release = release
	}
	return nil
}

func (p *Project) applyBlueprintRelease(line startup.Line, release string, err error) {
	if err == nil && !p.canRelease(line.Text) {
		err = errors.New("it needs a program that the function does not have (see docs/deploy/commands.md)")
	}

	switch {
	case p.isServerless():
	case err != nil:
		remedy := `to replace it, set release in perigee.toml, or release = "" to run nothing`
		if p.Manifest.Container == nil && !p.isSite() {
			remedy += "; to keep it, " + advice.Container
		}
		p.refuseDeploy("%s: %s `%s` cannot run: %v; %s", line.File, line.Name, line.Text, err, remedy)
	default:
		p.adopt(line.File, fmt.Sprintf("the release command `%s`", line.Text))
		p.Manifest.Release = release
		if p.start.ReleaseIsOptional {
			subject := fmt.Sprintf("the release command `%s` of %s", line.Text, line.File)
			p.recordAdoption(perigee.AdoptCommands, subject, func(live *perigee.Manifest) bool { return live.Release == release })
		}
	}
}

// convertRelease returns the value of the key release for a shell's line.
func (p *Project) convertRelease(line string) (string, error) {
	m := p.Manifest
	if m.Container != nil {
		return line, command.CheckForContainer(line)
	}

	commands, err := command.Parse(line)
	if err != nil || m.Source != "" {
		return line, err
	}
	return p.moduleArguments(commands)
}

// moduleArguments removes the name of the server's program from each command.
func (p *Project) moduleArguments(commands [][]string) (string, error) {
	server := p.start.Start.Program
	first, _, _ := strings.Cut(p.start.Start.Text, " ") // the line may start several programs
	lines := make([]string, len(commands))
	for i, words := range commands {
		isServer := server != "" && slices.Contains([]string{path.Base(server), path.Base(first)}, path.Base(words[0]))
		if !isServer || len(words) == 1 {
			return "", fmt.Errorf("%s is not a subcommand of the program in the web line, which is the only one that is deployed", strings.Join(words, " "))
		}

		if words = words[1:]; server == "go" && len(words) > 2 && p.startRunsEntry() && slices.Equal(words[:2], p.start.Start.Args[:2]) {
			words = words[2:] // after `run PACKAGE`
		}
		lines[i] = command.Join(words)
	}
	return strings.Join(lines, " && "), nil
}

// pythonCommands are the usual scripts of packages that maintain a database.
var pythonCommands = strings.Fields("python python3 flask alembic django-admin aerich")

// canRelease reports whether the function has the programs of a shell's line. For a module, convertRelease decides that.
func (p *Project) canRelease(line string) bool {
	m := p.Manifest
	commands, err := command.Parse(line)
	pkg, _ := p.readPackage() // detection has reported the error
	return err == nil && !p.isSite() && !slices.ContainsFunc(commands, func(words []string) bool {
		if source.IsPython(m.Source) {
			return !source.IsPython(words[0]) && !slices.Contains(pythonCommands, words[0])
		}
		return m.Source != "" && p.releaseFile(pkg, words) == ""
	})
}
