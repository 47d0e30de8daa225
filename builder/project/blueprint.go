package project

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/command"
)

// This file applies what render.yaml, app.json and fly.toml say besides their commands.

func (p *Project) applyBlueprint() error {
	p.warnOfOtherProcesses()
	if p.isServerless() {
		return nil
	}

	p.checkObstacles()
	if note := p.otherDirsAdvice(); note != "" {
		p.warnOfStartup("%s", note)
	}
	for _, s := range p.start.Unsupported {
		if s.ReplacedBy == "" || !p.isWritten(s.ReplacedBy) {
			p.warnOfStartup("%s", s.Message)
		}
	}
	p.warnOfBuildVariables()
	if p.isSite() {
		return nil // its variables are those of its build
	}
	if p.Manifest.Container == nil {
		p.checkProgramVolumes()
	}

	for file, names := range p.unsetByFile(p.start.Secrets) {
		subject := describeNames("secret", names)
		if p.isWritten("secrets") {
			p.warnOfStartup("%s: secrets in perigee.toml omits %s: if the app needs one, add it there, or give it a value under [env]", file, subject)
		} else {
			p.adopt(file, subject)
			p.Manifest.Secrets = append(p.Manifest.Secrets, names...)
		}
	}
	return nil
}

// checkObstacles refuses a project whose files leave open what its platform runs.
func (p *Project) checkObstacles() {
	if p.start.Err != nil {
		p.doubt("cannot tell how the server starts: %v", p.start.Err)
	}
	if advice := p.replacedImageAdvice(); advice != "" && !p.isFrameworkServer {
		p.refuseDeploy("%s", advice)
	}

	if p.isSite() && p.hasAzureAPI() {
		p.doubt("the Azure functions in api would not run")
	}
	if p.start.Schedule != "" && !p.isWritten("on") && !p.Manifest.Declines(perigee.AdoptSchedules) {
		p.refuseDeploy("%s: add [[on]] with cron and path to perigee.toml (see docs/write/triggers.md), or set adopt.schedules = false", p.start.Schedule)
	}

	for _, s := range p.start.Obstacles {
		switch {
		case s.ReplacedBy == "source" && !p.isProgramConfirmed():
			p.doubt("%s", s.Message)
		case s.ReplacedBy != "source" && !p.isWritten(s.ReplacedBy):
			p.refuseDeploy("%s", s.Message)
		}
	}
}

// applyPlatformVariables sets the variables whose values are in the files.
func (p *Project) applyPlatformVariables() {
	if p.Manifest.Declines(perigee.AdoptVariables) || !p.inherits(bundle.InheritVariables) {
		return
	}

	names := map[string][]string{}
	for _, v := range p.start.Variables {
		isForOtherProgram := v.File == p.start.Dockerfile && (p.Manifest.Container != nil || p.platform.Functions != nil)
		if p.hasVariable(v.Name) || isForOtherProgram {
			continue
		}
		p.setVariable(v.Name, v.Value)
		names[v.File] = append(names[v.File], v.Name)
		p.recordAdoption(perigee.AdoptVariables, fmt.Sprintf("the variable %s of %s", v.Name, v.File), func(live *perigee.Manifest) bool {
			value, ok := live.Env[v.Name]
			return ok && value == v.Value
		})
	}
	for file, names := range names {
		p.adopt(file, describeNames("variable", names))
	}
}

func (p *Project) applyHealthPath() {
	m, line := p.Manifest, p.start.Health
	if line.Text == "" || p.isWritten("health") || m.Declines(perigee.AdoptHealth) || m.IsBackgroundWorker() {
		return
	}

	m.Health = line.Text
	subject := "the health path " + line.Text
	p.adopt(line.File, subject)
	p.recordAdoption(perigee.AdoptHealth, subject+" of "+line.File, func(live *perigee.Manifest) bool { return live.Health == line.Text })
}

func describeNames(noun string, names []string) string {
	if len(names) > 1 {
		noun += "s"
	}
	return "the " + noun + " " + strings.Join(names, ", ")
}

// unsetByFile yields each file with the names of its variables that the function lacks.
func (p *Project) unsetByFile(variables []startup.Variable) iter.Seq2[string, []string] {
	names := map[string][]string{}
	for _, v := range variables {
		if !p.hasVariable(v.Name) {
			names[v.File] = append(names[v.File], v.Name)
		}
	}
	return inFileOrder(names)
}

func inFileOrder(names map[string][]string) iter.Seq2[string, []string] {
	return func(yield func(string, []string) bool) {
		for _, file := range slices.Sorted(maps.Keys(names)) {
			if !yield(file, names[file]) {
				return
			}
		}
	}
}

// withNextSteps completes a refusal. Its cause may be that the platform runs something else than the detected program.
func (p *Project) withNextSteps(err error) error {
	if p.isServerless() {
		return p.withContainerLines(err)
	}

	if note := p.replacedImageAdvice(); note != "" && !strings.Contains(err.Error(), "container.image") {
		err = fmt.Errorf("%w\n%s", err, note)
	}
	err = p.withContainerLines(err)
	if note := p.otherDirsAdvice(); !strings.Contains(err.Error(), note) {
		err = fmt.Errorf("%w\n%s", err, note)
	}
	return err
}

// otherDirsAdvice names the directories of the blueprint's other services, or returns "".
func (p *Project) otherDirsAdvice() string {
	if len(p.start.OtherDirs) == 0 {
		return ""
	}
	return fmt.Sprintf("render.yaml has services in other directories (%s): deploy each as its own function, as with `perigee deploy %s`",
		strings.Join(p.start.OtherDirs, ", "), command.Join(p.start.OtherDirs[:1]))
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
		case p.start.Start.IsScript() && !c.TakesRequests && p.isEntryOf(&c):
			p.doubt("%s: %s is the program of the process %s, which takes no requests, and would become public", c.File, p.entryFile, c.Name)
		case c.Text == "" || c.TakesRequests:
			p.warnOfStartup("%s: the service %s is not part of this function: deploy it as another one%s", c.File, c.Name, p.otherServerAdvice(&c))
		default:
			p.warnOfStartup("%s: the process %s (`%s`) does not run: %s", c.File, c.Name, c.Text, remedy)
		}
	}
}

// otherServerAdvice continues a sentence with the command that selects another server of render.yaml, or returns "".
func (p *Project) otherServerAdvice(c *startup.Command) string {
	isSelectable := c.File == startup.RenderFile && c.TakesRequests && perigee.CheckLabel(c.Name) == nil
	hasFixedProgram := p.start.isEntryNamed || p.Manifest.Container != nil || p.start.Start.File == startup.Procfile
	if !isSelectable || hasFixedProgram || c.Text == "" {
		return ""
	}
	return fmt.Sprintf(", with `perigee deploy --name %s`", c.Name)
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
