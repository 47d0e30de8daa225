package project

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// This file decides a function's isolation if its manifest does not. A live function keeps the one that it has. A new one gets
// "server" if it is a Node.js or Go program that starts its own server, and otherwise "request".

// keepLiveIsolation applies Options.LiveIsolation, unless the manifest chooses a way to run that lacks it.
func (p *Project) keepLiveIsolation() {
	m, live := p.Manifest, p.options.LiveIsolation
	if live == "server" && p.isWritten("isolation") && !manifest.IsServer(m) {
		m.ExpectsMemory = new(false) // tells the node that the change is deliberate
	}

	switch {
	case p.isWritten("isolation") || live == "" || m.Container != nil || p.isSite():
	case m.RunsOnV8() && live != "single":
	case m.Source != "" && live == "fresh":
	default:
		m.Isolation = live
		if live != "request" {
			p.isolationNote = fmt.Sprintf("it keeps the live isolation: write isolation = %q in perigee.toml, or another value to change it", live)
		}
	}
}

// defaultToServer is called for a program that starts its own server. It reports whether the isolation has changed.
func (p *Project) defaultToServer() bool {
	m := p.Manifest
	switch {
	case p.isWritten("isolation") || m.Isolation != "request":
		return false
	case p.options.LiveIsolation != "":
		p.isolationNote = `it keeps the live isolation, so its memory is reset after each request: write isolation = "request" in perigee.toml, ` +
			`or isolation = "server" to run it as one long-lived server`
		return false
	}
	m.Isolation = "server"
	return true
}

// applyServerMemory raises the default of limits.memory for an instance that all requests share.
func (p *Project) applyServerMemory() {
	if m := p.Manifest; manifest.IsServer(m) && !p.isWritten("limits.memory") {
		m.Limits.Memory = max(m.Limits.Memory, manifest.ServerMemory)
	}
}

// IsolationNotice names the line that is missing from the manifest of a packed function that keeps its isolation, or returns "".
func (p *Project) IsolationNotice() string { return p.isolationNote }

// expectMemory is called for a program that was written as a server. faults say what it loses if its memory is reset. Nodes look
// for more in its startup.
func (p *Project) expectMemory(faults ...string) error {
	m := p.Manifest
	m.ExpectsMemory = new(!p.isWritten("isolation") && m.Isolation == "request")
	if !*m.ExpectsMemory || len(faults) == 0 {
		return nil
	}

	problem := strings.Join(faults, "; ")
	if p.options.Dev {
		p.warn("%s; %s", problem, bundle.IsolationChoice(m))
		return nil
	}
	return fmt.Errorf("%s; %s", problem, bundle.IsolationChoice(m))
}

var (
	listenPattern       = regexp.MustCompile(`\.listen\(`)
	denoOrBunPattern    = regexp.MustCompile(`\bperigee(Serve|Deno\.serve)\(`)
	lambdaExportPattern = regexp.MustCompile(`(exports\.|export (const|(async )?function) )(handler|lambdaHandler)\b`)
	exportsRoutePattern = regexp.MustCompile(`\bexport\b.*\b(GET|POST|fetch)\b`)
)

// isWrittenForManyInstances reports whether a project comes from a platform or a framework that promises no lasting memory.
func (p *Project) isWrittenForManyInstances() bool {
	m := p.Manifest
	isWorker := p.isServerless() || m.RunsOnV8() || m.HasObjects() || len(m.Workflows) > 0
	return isWorker || p.hasOnlyHandlers() || p.hasVercelMarker() || p.isFrameworkServer || p.runsNitroServer()
}

// hasOnlyHandlers reports whether a JavaScript project consists of functions for Lambda or Vercel, which are no server.
func (p *Project) hasOnlyHandlers() bool {
	if p.platform.Functions != nil || p.Manifest.Lambda.Handler != "" {
		return true
	}
	return lambdaExportPattern.Match(p.readOptional(p.entryFile))
}

// startsNodeServer reports whether a program listens by itself. If it exports nothing, a package such as hapi does so for it.
func (p *Project) startsNodeServer(program *source.Program) bool {
	if !program.HasNodeServer() || program.IsForDeno() || anyMatches(denoOrBunPattern, program.OwnCode) || p.isWrittenForManyInstances() {
		return false
	}

	entry := p.readOptional(p.entryFile)
	hasHandler := exportsAppPattern.Match(entry) || exportsRoutePattern.Match(entry) || program.ServiceWorker
	return anyMatches(listenPattern, program.OwnCode) || !hasHandler
}

// checkJavaScriptIsolation refuses a program that its isolation would break, unless the manifest has chosen that.
func (p *Project) checkJavaScriptIsolation(program *source.Program) error {
	if manifest.IsServer(p.Manifest) && !p.isWritten("isolation") && p.beginsSharedTransactions(program) {
		return errors.New("the program begins a transaction on a database binding, which the concurrent requests of a server share: " +
			`call withSession() on the binding in each request and use its result, or set isolation = "request" in perigee.toml; ` +
			`if the transaction belongs to another database, set isolation = "server"`)
	}

	isServer := p.startsNodeServer(program) || program.HasNodeFramework() || program.IsForDeno() || anyMatches(denoOrBunPattern, program.OwnCode)
	if isServer && !p.isWrittenForManyInstances() {
		return p.expectMemory(program.MemoryStores...)
	}
	p.Manifest.ExpectsMemory = new(false)
	program.Notes = append(program.Notes, program.MemoryStores...)
	return nil
}

var (
	transactionPattern = regexp.MustCompile("(?i)[\"'`]\\s*begin(\\s+(deferred|immediate|exclusive|transaction))*\\s*[;\"'`]|\\.transaction\\(")
	sessionPattern     = regexp.MustCompile(`\.withSession\(`)
)

func (p *Project) beginsSharedTransactions(program *source.Program) bool {
	return len(p.Manifest.SQL) > 0 && anyMatches(transactionPattern, program.OwnCode) && !anyMatches(sessionPattern, program.OwnCode)
}

var (
	pythonLimiterPattern = regexp.MustCompile(`(?m)^\s*(from|import)\s+(flask_limiter|slowapi)\b`)
	limiterStorePattern  = regexp.MustCompile(`(?i)storage_ur[il]\W+([^m\W]|m[^e]|mem[^o])`) // anything but memory://
)

// checkPythonIsolation is checkJavaScriptIsolation for a Python program, whose own modules are in code.
func (p *Project) checkPythonIsolation(code map[string][]byte) error {
	if p.isPythonLambda() || p.jsRuntimeConfig.Vercel != nil {
		p.Manifest.ExpectsMemory = new(false)
		return nil
	}

	hasStore := anyMatches(limiterStorePattern, code) || p.hasVariable("RATELIMIT_STORAGE_URI") || p.hasVariable("RATELIMIT_STORAGE_URL")
	if anyMatches(pythonLimiterPattern, code) && !hasStore {
		return p.expectMemory("its rate limiter counts in memory, which is reset after each request, so the limit is never reached: set the limiter's storage_uri to an external database")
	}
	return p.expectMemory()
}

func anyMatches(pattern *regexp.Regexp, code map[string][]byte) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(code)), pattern.Match)
}
