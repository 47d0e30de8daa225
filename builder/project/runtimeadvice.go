package project

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// This file names the runtime that can run a project which has failed in its own.

// unbundledPackagePattern matches the errors about an installed package that only Node.js can load.
var unbundledPackagePattern = regexp.MustCompile(`Could not resolve "[^.]|No loader is configured|node_modules/`)

// OfferRuntime adds RuntimeOffer to the error of a packed program that does not start, or fails its probe.
func (p *Project) OfferRuntime(err error) error {
	if offer := p.RuntimeOffer(err.Error()); offer != "" {
		return fmt.Errorf("%w\n%s", err, offer)
	}
	return err
}

// OfferRuntimeAfterRelease adds the lines of a container to the error of a failed release command, if one of the archive's
// notes has recommended a container. The cause is in the command's output, which the error lacks.
func (p *Project) OfferRuntimeAfterRelease(err error, notes []string) error {
	if !strings.Contains(err.Error(), "the release command exited") || !strings.Contains(strings.Join(notes, "\n"), advice.Container) {
		return err
	}
	return fmt.Errorf("%w\n%s", err, p.RuntimeOffer(advice.Container))
}

// missingAPIPattern matches the ordinary errors in which a missing API of JavaScript shows.
var missingAPIPattern = regexp.MustCompile(`\b(TypeError|ReferenceError)\b|not supported|MODULE_NOT_FOUND|Cannot find module`)

// RuntimeOffer returns the lines that suggest another runtime after a failure with this text, or "". Only a missing API gets
// them: a program that throws its own error, as for a missing secret, would throw it there too.
func (p *Project) RuntimeOffer(failure string) string {
	// The node's advice of a container is repeated, because a log has it on one line, which is no valid TOML.
	nodeHasAdvised := strings.Contains(failure, "; to run it on V8")
	if nodeHasAdvised || p.Manifest.Container != nil || source.CheckInstalled(p.realDir) != nil {
		return ""
	}

	container := p.describeContainer(p.containerLines)
	if strings.Contains(failure, advice.Container) || bundle.IsUnsupported(failure) || p.startsOtherServer() {
		container = cmp.Or(p.containerOffer(), noContainerLines)
	} else if !missingAPIPattern.MatchString(failure) {
		return ""
	}

	step := container // V8 cannot run another server either
	if !p.startsOtherServer() {
		step = bundle.RuntimeAdvice(p.Manifest, failure, container)
	}
	if step == "" {
		return ""
	}
	return "the program may need another runtime: " + strings.TrimSuffix(step, "\n") + "\n"
}

// explainBundlingError offers a build to a project whose imports it may provide, and a container to a server.
func (p *Project) explainBundlingError(err error) error {
	pkg, _ := p.readPackage() // detection has reported the error
	mayLackBuild := pkg.script("build") != "" && p.options.BuildStarted.IsZero() && len(p.buildOutputs) == 0
	switch {
	case mayLackBuild && strings.Contains(err.Error(), "Could not resolve"):
		return fmt.Errorf("%w\nif a framework provides the missing module, %s", err, buildFirstAdvice)
	case source.CheckInstalled(p.realDir) != nil:
	case p.containerLines != nil || unbundledPackagePattern.MatchString(err.Error()):
		if offer := p.containerOffer(); offer != "" {
			return fmt.Errorf("%w\nthe server may need Node.js itself: %s", err, offer)
		}
	}
	return err
}

// addContainerAdvice passes a Node.js server's container lines to the nodes, for the requests that fail there.
func (p *Project) addContainerAdvice(program *source.Program) {
	isOwnServer := program.IsForNode && !p.isFrameworkServer && !p.hasOnlyHandlers()
	if p.containerLines == nil && isOwnServer {
		pkg, _ := p.readPackage() // detection has reported the error
		p.containerLines = p.findContainerLines(pkg, output{server: filepath.ToSlash(p.entryFile), listens: true})
	}

	if p.containerLines != nil {
		text := fmt.Sprintf("to run it in a container, %sput these lines at the top of perigee.toml: %s", p.keyRemoval(p.containerLines), strings.Join(p.containerLines, "; "))
		program.Files[bundle.ContainerAdviceFile] = []byte(text)
	}
}
