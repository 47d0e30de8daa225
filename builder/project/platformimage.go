package project

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// This file handles a server that its own platform runs from a container image, such as a Docker service in render.yaml.

// replacedImageAdvice names the image that a detected program replaces, or returns "". The image may contain more, such
// as a front end.
func (p *Project) replacedImageAdvice() string {
	if p.start.Image == nil || p.Manifest.Container != nil || p.start.isEntryNamed || p.entryFile == "" {
		return ""
	}
	if p.start.Image.Reference == "" && p.startRunsEntry() {
		return ""
	}
	return fmt.Sprintf("%s, but the function serves only %s: set source in perigee.toml to confirm that, or %s",
		p.platformImageSubject(), p.entryFile, strings.TrimSuffix(p.describePlatformImage(), "\n"))
}

func (p *Project) platformImageSubject() string {
	image := p.start.Image
	return fmt.Sprintf("%s: the service %s runs from %s", image.File, image.Name, cmp.Or(image.Reference, image.Dockerfile))
}

// describePlatformImage returns the lines that run the image as its platform does.
func (p *Project) describePlatformImage() string {
	image := p.start.Image
	introduction, lines := "to run that image, ", []string{p.nameLine()}
	if image.Reference == "" {
		introduction = dockerfileAdvice
		lines = append(lines, fmt.Sprintf("build = %q", p.dockerBuild(image.Dockerfile, image.Context)))
	}
	if p.start.Restriction != "" && !p.isWritten("private") {
		lines = append(lines, "private = true")
	}

	lines = append(lines, fmt.Sprintf("container.image = %q", cmp.Or(image.Reference, savedImage)))
	if image.Text != "" {
		lines = append(lines, "container.entrypoint = "+tomlList(imageCommand(image.Text, image.Variables)))
	}
	if port, err := strconv.ParseUint(image.Variables["PORT"], 10, 16); err == nil && !p.hasVariable("PORT") {
		lines = append(lines, fmt.Sprintf("container.port = %d", port))
	}

	// TOML allows no env.NAME beside a table [env]. The next deploy then names the variables that are missing.
	for _, name := range slices.Sorted(maps.Keys(image.Variables)) {
		if name != "PORT" && bareKeyPattern.MatchString(name) && !p.isWritten("env") && !p.hasVariable(name) {
			lines = append(lines, fmt.Sprintf("env.%s = %q", name, image.Variables[name]))
		}
	}
	return introduction + p.containerSteps(lines)
}

var bareKeyPattern = regexp.MustCompile(`^[\w-]+$`)

// imageCommand returns the words that run a shell's line. It needs a shell, which an image may lack, only if the line
// uses more than simple variables.
func imageCommand(line string, variables map[string]string) []string {
	expanded := os.Expand(line, func(name string) string {
		if value := variables[name]; command.Join([]string{value}) == value {
			return value
		}
		return "$"
	})

	commands, err := command.Parse(expanded)
	mayQuoteVariable := strings.Contains(line, "$") && strings.ContainsAny(line, `'\`)
	if err == nil && len(commands) == 1 && !mayQuoteVariable {
		return commands[0]
	}
	return []string{"sh", "-c", line}
}
