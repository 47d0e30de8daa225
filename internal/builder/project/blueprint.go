package project

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/builder/startup"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
)

// This file applies what render.yaml, app.json and fly.toml say besides their commands.

func (p *Project) applyBlueprint() error {
	p.warnOfOtherProcesses()
	if p.isServerless() {
		return nil
	}
	if err := p.checkRestriction(); err != nil {
		return err
	}

	for _, s := range p.start.Unsupported {
		if s.ReplacedBy == "" || !p.isWritten(s.ReplacedBy) {
			p.warnOfStartup("%s", s.Message)
		}
	}
	if p.isSite() {
		return nil // its variables are those of its build
	}

	for _, v := range p.start.Secrets {
		switch {
		case p.hasVariable(v.Name):
		case p.isWritten("secrets"):
			p.warnOfStartup("%s: the secret %s is not set, because secrets in perigee.toml omits it: add it there, or give it a value under [env]", v.File, v.Name)
		case p.adopt(v.File, "the secret "+v.Name):
			p.Manifest.Secrets = append(p.Manifest.Secrets, v.Name)
		}
	}

	unset := slices.DeleteFunc(slices.Clone(p.start.Variables), func(v startup.Variable) bool { return p.hasVariable(v.Name) })
	for len(unset) > 0 {
		file := unset[0].File
		var names []string
		for ; len(unset) > 0 && unset[0].File == file; unset = unset[1:] {
			names = append(names, unset[0].Name)
		}
		p.warnOfStartup("%s: these variables are not applied: %s; set those that the app needs under [env] in perigee.toml", file, strings.Join(names, ", "))
	}
	return nil
}

// checkRestriction refuses to publish a server that its own platform keeps private, or might.
func (p *Project) checkRestriction() error {
	var refusal error
	switch {
	case p.options.Dev || p.isWritten("private") || p.isWritten("route") || p.Manifest.Private:
		return nil
	case p.start.Restriction != "":
		refusal = errors.New(p.start.Restriction)
	case p.start.Err != nil:
		refusal = fmt.Errorf("cannot tell whether the server is private: %w", p.start.Err)
	default:
		return nil
	}

	refusal = fmt.Errorf("%w\nthe function would be public: to accept that, set private = false; to keep it private, %s",
		refusal, manifestAdvice("private = true"))
	switch {
	case !p.followsStartup():
		p.warnOfStartup("%v", refusal)
	case p.AssumesCompatibility:
		p.warnOfStartup("a deploy is refused unless the function has the defaults of release %s: %v", defaults.Previous(defaults.StartCommands.Release), refusal)
	default:
		return refusal
	}
	return nil
}

// warnOfOtherProcesses names the workers, jobs and services that the function does not replace.
func (p *Project) warnOfOtherProcesses() {
	m := p.Manifest
	if m.IsBackgroundWorker() {
		return
	}

	remedy := "use a queue or a schedule for background work (see docs/write/triggers.md)"
	if m.Container != nil {
		remedy = `deploy it as another function, with container.protocol = "none" (see docs/write/containers.md)`
	}
	for _, c := range p.start.Processes {
		switch {
		case c.File != startup.Procfile && p.isServerless():
		case p.start.isEntryNamed && p.isEntryOf(&c): // the manifest has chosen it
		case c.Text == "":
			p.warnOfStartup("%s: the service %s is not part of this function: deploy it as another one", c.File, c.Name)
		default:
			p.warnOfStartup("%s: the process %s (`%s`) does not run: %s", c.File, c.Name, c.Text, remedy)
		}
	}
}

// dropUnsetBlueprintSecrets lets `perigee dev` start without the secrets that only the other platform's files name. As in
// a local run of the app, they are set if a file such as .env has them.
func (p *Project) dropUnsetBlueprintSecrets() {
	if p.isWritten("secrets") || p.isServerless() {
		return
	}
	p.Manifest.Secrets = slices.DeleteFunc(p.Manifest.Secrets, func(name string) bool {
		return p.Local.Secrets[name] == "" && slices.ContainsFunc(p.start.Secrets, func(v startup.Variable) bool { return v.Name == name })
	})
}
