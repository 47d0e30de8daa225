package project

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
)

// jobState has what decides whether a client's request could run the code of a trigger.
type jobState struct {
	// inactive are the triggers of production that the selected environment leaves out. It has their code all the same.
	inactive []perigee.Trigger

	ownCode   map[string][]byte // after bundling JavaScript: see source.Program.OwnCode
	isLambda  bool              // after packing: the program is one Lambda handler
	isGuessed bool              // isLambda follows from the text of the entry file, and the program's exports may disagree
}

// noteInactiveTriggers must be called before another platform's triggers are added.
func (p *Project) noteInactiveTriggers(production *perigee.Manifest) {
	for _, t := range production.On {
		if !slices.ContainsFunc(p.Manifest.On, func(own perigee.Trigger) bool { return own.Where() == t.Where() }) {
			p.jobs.inactive = append(p.jobs.inactive, t)
		}
	}
}

// recordJobs tells the nodes which paths to close. It refuses a job that visitors or probes would run all the same.
func (p *Project) recordJobs() error {
	m := p.Manifest
	if len(m.On)+len(p.jobs.inactive) == 0 {
		return nil
	}

	m.Jobs = &perigee.Jobs{LambdaOff: p.jobs.isLambda && p.defaultsToNoHTTP()}
	if m.IsBackgroundWorker() || (p.jobs.isLambda && !p.jobs.isGuessed && p.lambdaHTTP() == "off") {
		return nil
	}

	isPrivate := m.Private || m.Unpublished
	for i, t := range slices.Concat(m.On, p.jobs.inactive) {
		isActive := i < len(m.On)
		isClosedLambda := p.jobs.isLambda && p.lambdaHTTP() == "off"
		if isActive && t.IsWebhookWithoutPath() && !isClosedLambda && !p.options.Dev {
			return openRootError(t)
		}
		if t.Webhook != "" || (isActive && p.hasOwnHandler(i)) {
			continue
		}

		// The handler of a function that only triggers reach need not look at the path.
		if isPrivate && (isAtRoot(t) || len(m.AllowedCallers) == 0) {
			m.Jobs.Unprobed = true
		}
		if p.exportsHandlerFor(t) {
			continue
		}

		switch {
		case !isAtRoot(t):
			m.Jobs.Paths = append(m.Jobs.Paths, t.Path)
		case !isActive || p.sharesRootWithClients(i):
			continue
		case p.options.Dev:
			m.Jobs.Unprobed = true
		case !isPrivate:
			return openRootError(t)
		}
		if t.Where() == m.Health || slices.Contains(m.WarmPaths(), t.Where()) {
			return fmt.Errorf("each start would run the %s trigger, because health or warm has its path %s: name another path there", t.Kind(), t.Where())
		}
	}

	slices.Sort(m.Jobs.Paths)
	m.Jobs.Paths = slices.Compact(m.Jobs.Paths)
	return nil
}

func openRootError(t perigee.Trigger) error {
	if t.Webhook != "" { // it cannot be private, and its sender may already know the address
		return errors.New(`every visitor could forge the webhook, because it has no path: give it one, such as path = "/hook", ` +
			`and take only requests to that path for events; or set path = "/" if the handler checks the header Perigee-Trigger`)
	}
	return fmt.Errorf("every visitor would run the %s trigger, because its path is /: set private = true at the top of perigee.toml, "+
		"or give the trigger a path of its own, such as path = \"/job\", and run the job only for requests to that path", t.Kind())
}

func isAtRoot(t perigee.Trigger) bool { return strings.Trim(t.Path, "/") == "" }

// hasOwnHandler reports whether another platform's configuration gives Manifest.On[index] a handler that no request reaches.
func (p *Project) hasOwnHandler(index int) bool {
	details := p.triggerAt(index)
	return details != nil && (details.isSeparate || details.Workflow != "")
}

// sharesRootWithClients reports whether clients may reach the root although Manifest.On[index] is there. A Lambda handler
// gets different events from them or none, and a cron job of Vercel is a visit of its path.
func (p *Project) sharesRootWithClients(index int) bool {
	details := p.triggerAt(index)
	isVisit := details != nil && details.Input != ""
	hasOwnEvents := workerHandlerName(p.Manifest.On[index]) != "" || p.lambdaHTTP() == "off"
	return isVisit || (p.jobs.isLambda && hasOwnEvents)
}

// workerHandlerName returns the method of a Worker that receives a trigger, or "".
func workerHandlerName(t perigee.Trigger) string {
	return map[string]string{perigee.TriggerCron: "scheduled", perigee.TriggerQueue: "queue"}[t.Kind()]
}

// exportsHandlerFor reports whether a JavaScript program has a Worker's handler for a trigger. At the root a likely one is enough,
// because requireRootHandlers makes the startup check it.
func (p *Project) exportsHandlerFor(t perigee.Trigger) bool {
	name := workerHandlerName(t)
	if name == "" {
		return false
	}

	forms := []string{
		`^var \w+_default = .*\{\n(  .*\n)*?  (async )?NAME\b`, // a member of the default export
		`^var \w+_default = \{ (.*, )?(async )?NAME\b`,
		`\baddEventListener\("NAME"`,
	}
	if t.Cron != "" {
		forms = append(forms, `Deno\.cron\(`)
	}
	if isAtRoot(t) {
		forms = append(forms, `(^|[{,])\s*(async )?NAME\s*([(:,}=]|$)`, `\.NAME = `)
	}

	pattern := regexp.MustCompile("(?m)" + strings.ReplaceAll(strings.Join(forms, "|"), "NAME", name))
	return anyMatches(pattern, p.jobs.ownCode)
}

// requireRootHandlers makes a JavaScript program fail to start if its fetch handler would get the triggers of a public root.
func (p *Project) requireRootHandlers() {
	m := p.Manifest
	if m.Private || m.Unpublished || p.options.Dev {
		return
	}
	for i, t := range m.On {
		if details := p.triggerAt(i); details != nil && isAtRoot(t) && !p.hasOwnHandler(i) && !p.sharesRootWithClients(i) {
			details.HandlerRequired = true
		}
	}
}

var (
	handlerExportPattern = regexp.MustCompile(`(\bexports\.|\bexport (const|let|var|(async )?function) |(\bexports =|\bexport( const| default)?)\s*\{[^}]*\b)(handler|lambdaHandler)\b`)
	otherProgramPattern  = regexp.MustCompile(`\.listen\(|\b(Deno|Bun)\.serve\(|\bas default\b|\bexport default\s*(\{[^}]*\b(fetch|scheduled|queue)\b|[^{\s])`)

	// The Functions Framework gives a function with this decorator only events.
	cloudEventPattern = regexp.MustCompile(`(?m)^@(functions_framework\.)?cloud_event\b`)
)

// classifyProgram must be called before a source program is bundled.
func (p *Project) classifyProgram() {
	code := p.readOptional(p.entryFile)
	switch {
	case p.jsRuntimeConfig.Lambda.Routes != nil || p.jsRuntimeConfig.Vercel != nil || p.platform.HasWranglerConfig || p.isFrameworkServer:
	case !source.IsPython(p.entryFile):
		p.jobs.isLambda = p.Manifest.Lambda.Handler != "" || (handlerExportPattern.Match(code) && !otherProgramPattern.Match(code))
		p.jobs.isGuessed = p.Manifest.Lambda.Handler == ""
	case cloudEventPattern.Match(code):
		for i := range p.jsRuntimeConfig.Triggers {
			p.jsRuntimeConfig.Triggers[i].isSeparate = true
		}
	default:
		p.jobs.isLambda = p.isPythonLambda()
		p.jobs.isGuessed = p.Manifest.Lambda.Handler == ""
	}
	p.requireRootHandlers()
	p.requireGuessedKind()
}

// requireGuessedKind makes a program fail to start if a wrong guess about its kind would let visitors run a job.
func (p *Project) requireGuessedKind() {
	m, lambda := p.Manifest, &p.jsRuntimeConfig.Lambda
	if !p.jobs.isGuessed || m.Private || m.Unpublished || p.options.Dev {
		return
	}

	if !p.jobs.isLambda && p.defaultsToNoHTTP() {
		lambda.ErrorIfLambda = "the program is a Lambda handler with triggers, " + lambdaHTTPAdvice
	}
	for _, t := range m.On {
		if p.jobs.isLambda && (t.IsWebhookWithoutPath() || (t.Webhook == "" && isAtRoot(t))) {
			lambda.ErrorUnlessLambda = openRootError(t).Error()
		}
	}
}

// lambdaHTTP returns lambda.http with its default, for a program that is one Lambda handler.
func (p *Project) lambdaHTTP() string {
	if p.defaultsToNoHTTP() {
		return "off"
	}
	return p.Manifest.Lambda.HTTP
}

// defaultsToNoHTTP reports whether a Lambda handler has triggers, and nothing says that it serves clients too.
func (p *Project) defaultsToNoHTTP() bool {
	triggers := slices.Concat(p.Manifest.On, p.jobs.inactive)
	if isGo(p.entryFile) { // the other triggers are HTTP events, whose format "off" would change
		triggers = slices.DeleteFunc(triggers, func(t perigee.Trigger) bool { return workerHandlerName(t) == "" })
	}
	return len(triggers) > 0 && !p.saysWhetherLambdaServes()
}

func (p *Project) saysWhetherLambdaServes() bool {
	return p.Manifest.Lambda.HTTP != "" || len(p.Manifest.Routes)+len(p.jsRuntimeConfig.Lambda.Routes) > 0
}

// CheckLambdaHTTP returns an error if only a default would close or open the Lambda handler of a live function. The project
// must have been packed.
func (p *Project) CheckLambdaHTTP(live *perigee.Manifest) error {
	wasOff := live.Jobs != nil && live.Jobs.LambdaOff
	if !p.jobs.isLambda || p.saysWhetherLambdaServes() || wasOff == p.defaultsToNoHTTP() {
		return nil
	}
	return fmt.Errorf("%s is a live Lambda handler, %s", live.Name, lambdaHTTPAdvice)
}

const lambdaHTTPAdvice = `and must say whether clients may call it: set lambda.http = "off" in perigee.toml ` +
	`if only triggers should run it, or the format of its HTTP events, such as lambda.http = "2.0"`
