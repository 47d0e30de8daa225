package project

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
	"github.com/perigee-edge/perigee/internal/bundle/jobs"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
)

// runtimeConfig is compiled into a JavaScript program. js/platform/config.ts in package source documents its fields.
type runtimeConfig struct {
	Name               string         `json:"name"`
	Bindings           []binding      `json:"bindings,omitempty"`
	Triggers           []trigger      `json:"triggers,omitempty"`
	BindingsAreGlobals bool           `json:"globals,omitempty"`
	Private            bool           `json:"private,omitempty"`
	EmailSecret        string         `json:"emailSecret,omitempty"`
	RoutePrefix        string         `json:"routePrefix,omitempty"`
	Lambda             lambdaConfig   `json:"lambda"`
	ShortStacks        bool           `json:"shortStacks,omitempty"`
	UTF8Headers        bool           `json:"utf8Headers,omitempty"`
	TicksAreJobs       bool           `json:"ticksAreJobs,omitempty"`
	Vercel             map[string]any `json:"vercel,omitzero"`

	Namespaces          map[string]string         `json:"namespaces,omitempty"`
	Workflows           map[string]workflowConfig `json:"workflows,omitempty"`
	RequestSignal       signalMode                `json:"requestSignal,omitempty"`
	DeleteAllKeepsAlarm bool                      `json:"deleteAllKeepsAlarm,omitempty"`

	writtenCrons []string // the schedules of Workflows, as the Wrangler file has them
}

type binding struct {
	Name         string         `json:"name"`
	Type         string         `json:"type"`
	Resource     string         `json:"resource,omitempty"`
	DelaySeconds int            `json:"delay,omitempty"`
	Entrypoint   string         `json:"entrypoint,omitempty"`
	Props        map[string]any `json:"props,omitempty"`
}

// The types of bindings.
const (
	bindAssets      = "assets"
	bindKV          = "kv"
	bindD1          = "d1"
	bindDatabases   = "databases"
	bindR2          = "r2"
	bindObject      = "object"
	bindWorkflow    = "workflow"
	bindQueue       = "queue"
	bindService     = "service"
	bindRateLimit   = "ratelimit"
	bindDomains     = "domains"
	bindAnalytics   = "analytics"
	bindModule      = "module"
	bindJSON        = "json"
	bindVersion     = "version"
	bindSecret      = "secret"
	bindUnsupported = "unsupported"
	bindHyperdrive  = "hyperdrive"
)

// bindingTypes has, for each type, the module in js/platform that implements it and its TypeScript type.
var bindingTypes = map[string]struct{ module, declaration string }{
	bindAssets:      {"assets", "Perigee.Fetcher"},
	bindKV:          {"kv", "Perigee.KVNamespace"},
	bindD1:          {"d1", "Perigee.D1Database"},
	bindDatabases:   {"databases", "Perigee.Databases"},
	bindR2:          {"r2", "Perigee.R2Bucket"},
	bindObject:      {"namespaces", "Perigee.DurableObjectNamespace"},
	bindWorkflow:    {"workflows", "Perigee.Workflow"},
	bindQueue:       {"producer", "Perigee.Queue"},
	bindService:     {"service", "Perigee.Service"},
	bindRateLimit:   {"ratelimit", "Perigee.RateLimit"},
	bindDomains:     {"domains", "Perigee.Domains"},
	bindAnalytics:   {"analytics", "Perigee.AnalyticsEngineDataset"},
	bindModule:      {"supplied", "any"},
	bindJSON:        {"variables", "unknown"},
	bindVersion:     {"variables", "{ id: string; tag: string; timestamp: string }"},
	bindSecret:      {"variables", "Perigee.Secret"},
	bindUnsupported: {"variables", "never"},
	bindHyperdrive:  {"variables", "Perigee.Hyperdrive"},
}

const (
	assetsBinding       = "ASSETS"
	defaultHTMLHandling = "auto-trailing-slash"
)

type trigger struct {
	Kind            string     `json:"kind"`
	ID              string     `json:"id"`
	Name            string     `json:"name"`
	Path            string     `json:"path"`
	HandlerRequired bool       `json:"required,omitempty"`
	Batch           bool       `json:"batch,omitempty"`
	Retries         int        `json:"retries"`
	RetryDelay      *int       `json:"retryDelay,omitempty"`
	DeadLetterQueue string     `json:"deadLetter,omitempty"`
	LambdaHandler   handlerRef `json:"target,omitzero"`
	Input           string     `json:"input,omitempty"`
	Workflow        string     `json:"workflow,omitempty"`

	manifestIndex int  // the trigger's index in Manifest.On
	isSeparate    bool // its handler gets no requests from clients
}

// bindingByName returns the binding with a name, or the zero binding.
func (p *Project) bindingByName(name string) binding {
	if i := slices.IndexFunc(p.jsRuntimeConfig.Bindings, func(b binding) bool { return b.Name == name }); i >= 0 {
		return p.jsRuntimeConfig.Bindings[i]
	}
	return binding{}
}

// hasVariable reports whether a variable or a secret has the name.
func (p *Project) hasVariable(name string) bool {
	_, ok := p.Manifest.Env[name]
	return ok || slices.Contains(p.Manifest.Secrets, name)
}

// setVariable sets a variable unless perigee.toml defines it.
func (p *Project) setVariable(name, value string) {
	if p.Manifest.Env == nil {
		p.Manifest.Env = map[string]string{}
	}
	if !p.hasVariable(name) {
		p.Manifest.Env[name] = value
	}
}

// addTrigger adds a trigger from another platform's configuration. If perigee.toml declares the same queue or schedule,
// that declaration is used instead of t. The details argument applies in both cases.
func (p *Project) addTrigger(t perigee.Trigger, details trigger) {
	if p.skipsTrigger(t) {
		if !details.isSeparate {
			p.jobs.inactive = append(p.jobs.inactive, t)
		}
		return
	}
	m := p.Manifest
	details.manifestIndex = len(m.On)
	for i, declared := range m.On {
		if declared.Queue == t.Queue && declared.Cron == t.Cron && p.triggerAt(i) == nil {
			details.manifestIndex = i
			m.On[i].Retry, m.On[i].Batch = cmp.Or(declared.Retry, t.Retry), cmp.Or(declared.Batch, t.Batch)
			m.On[i].Concurrency = cmp.Or(declared.Concurrency, t.Concurrency)
			m.On[i].Path = cmp.Or(declared.Path, t.Path)
			break
		}
	}
	if details.manifestIndex == len(m.On) {
		m.On = append(m.On, t)
	}
	p.jsRuntimeConfig.Triggers = append(p.jsRuntimeConfig.Triggers, details)
}

// triggerAt returns the details of Manifest.On[index], or nil.
func (p *Project) triggerAt(index int) *trigger {
	if i := slices.IndexFunc(p.jsRuntimeConfig.Triggers, func(t trigger) bool { return t.manifestIndex == index }); i >= 0 {
		return &p.jsRuntimeConfig.Triggers[i]
	}
	return nil
}

// addManifestBindings puts the manifest's files, domains, stores and queues on env and describes its triggers to the program.
func (p *Project) addManifestBindings() {
	m := p.Manifest
	bind := func(kind, name, resource string) {
		name = strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		switch {
		case slices.ContainsFunc(p.jsRuntimeConfig.Bindings, func(b binding) bool { return b.Type == kind && b.Resource == resource }):
		case !p.hasVariable(name) && p.bindingByName(name).Name == "":
			p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: name, Type: kind, Resource: resource})
		case !source.IsPython(m.Source):
			p.warn("env.%s is already defined, so the %s binding of that name is not available", name, kind)
		}
	}
	if m.Files != "" && (m.Next == "" || m.Next == "files") {
		bind(bindAssets, assetsBinding, "")
	}
	if m.MaxDomains > 0 {
		bind(bindDomains, "DOMAINS", "")
	}
	p.bindStores(bind)
	for _, t := range m.On {
		if t.Queue != "" {
			bind(bindQueue, t.Queue, t.Queue)
		}
	}
	p.describeTriggers()
}

// describeTriggers completes the details of the manifest's queues and schedules.
func (p *Project) describeTriggers() {
	for i, t := range p.Manifest.On {
		id := t.Queue
		if id == "" {
			s, err := schedule.Parse(&t)
			if err != nil {
				continue // another kind of trigger, or an error that the manifest check reports
			}
			id = s.ID
		}
		if p.triggerAt(i) == nil {
			p.jsRuntimeConfig.Triggers = append(p.jsRuntimeConfig.Triggers, trigger{Name: t.Queue + t.Cron, manifestIndex: i})
		}
		d := p.triggerAt(i)
		d.Kind, d.ID, d.Path, d.Batch, d.Retries = t.Kind(), id, t.Where(), t.Batch > 0, max(0, cmp.Or(t.Retry, perigee.DefaultRetry))
	}
}

func (p *Project) hasAsyncStacks() bool {
	if p.Manifest.AsyncStacks != nil {
		return *p.Manifest.AsyncStacks
	}
	return p.options.Dev
}

// finalRuntimeConfig returns the program's configuration with the values from the manifest.
func (p *Project) finalRuntimeConfig() runtimeConfig {
	m, config := p.Manifest, p.jsRuntimeConfig
	config.Name = m.Name
	config.UTF8Headers = p.platform.HasWranglerConfig
	config.TicksAreJobs = p.platform.HasWranglerConfig
	config.ShortStacks = !p.hasAsyncStacks()
	if len(m.Routes) > 0 && !m.Routes[0].StripPrefix {
		config.RoutePrefix = strings.TrimSuffix(m.Routes[0].Path, "/")
	}
	config.RequestSignal = p.signalMode()
	config.Lambda.Handler, config.Lambda.HTTPEventFormat = m.Lambda.Handler, m.Lambda.HTTP
	if p.jobs.isLambda {
		config.Lambda.HTTPEventFormat = p.lambdaHTTP()
	}
	if m.Lambda.HTTP == "alb" { // its event is a variant of a REST API's
		config.Lambda.HTTPEventFormat, config.Lambda.Gateway = "1.0", "alb"
	}
	config.Lambda.TimeoutMillis, config.Lambda.MemoryMiB = time.Duration(m.Limits.Timeout).Milliseconds(), int(m.Limits.Memory/perigee.MiB)
	if len(m.On) > 0 && !m.Limits.RaisedTimeout { // a handler that watches its remaining time must not give up early
		config.Lambda.TimeoutMillis = jobs.Timeout(m).Milliseconds()
	}
	return config
}

// bundlerPlatformOptions returns the bundler's options, with the modules and data that the configuration needs.
func (p *Project) bundlerPlatformOptions() source.Platform {
	m, platform, config := p.Manifest, p.platform, p.finalRuntimeConfig()
	for _, b := range config.Bindings {
		platform.Modules = append(platform.Modules, bindingTypes[b.Type].module)
		if b.Type == bindService { // a router passes handshakes on without mentioning them
			platform.Modules = append(platform.Modules, "websocket-fetch")
		}
	}
	if m.HasObjects() {
		platform.Modules = append(platform.Modules, "namespaces")
	}
	for _, w := range config.Workflows {
		if w.Class != "" {
			platform.Modules = append(platform.Modules, "workflows", "workflow-objects")
		}
	}
	if config.BindingsAreGlobals {
		platform.Modules = append(platform.Modules, "variables")
	}
	if len(config.Triggers) > 0 {
		platform.Modules = append(platform.Modules, "triggers")
	}
	if m.Lambda.Handler != "" {
		platform.Modules, platform.Node = append(platform.Modules, "lambda"), true
	}
	platform.Data = map[string]any{
		"config":    config,
		"locations": map[string]any{"regions": cmp.Or(p.options.Regions, perigee.BuiltinRegions()).All(), "countries": geo.CountryGroups()},
	}
	if p.compatibilityFlags != nil {
		platform.Data["flags"] = p.compatibilityFlags
	}
	if p.webSocketBinaryType != "" {
		platform.Data["websocket"] = map[string]string{"binaryType": p.webSocketBinaryType}
	}
	return platform
}
