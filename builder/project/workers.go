package project

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/dotenv"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Cloudflare's defaults.
const (
	defaultWorkersBatchSize = 10
	defaultWorkersRetries   = 3
)

// applyWrangler completes the project from a Wrangler configuration. file is the entry point if nothing else names one.
func (p *Project) applyWrangler(c *wrangler.Config, file string) error {
	m := p.Manifest
	if m.RunsOnV8() {
		p.workerdCompatibility = source.Compatibility{Date: c.CompatibilityDate, Flags: c.TakeWorkerdFlags(m.Wrangler.Ignore)}
	}
	p.compatibilityFlags = c.EnabledFlags(m.Wrangler.Ignore)
	p.expectsTemporal = c.HasUnlessIgnored(wrangler.Temporal, m.Wrangler.Ignore)
	p.wranglerSignal = new(wranglerSignalMode(c, m.Wrangler.Ignore))
	p.warnings = append(p.warnings, c.Warnings...)
	p.entryFile = cmp.Or(p.entryFile, p.relativeToProject(c.File, c.Main), file, p.relativeToProject(c.File, c.Build.Output()))

	p.raiseLimits(time.Duration(c.Limits.CPUMillis)*time.Millisecond, 0)

	// The other steps need the function's name and environment.
	if err := p.checkWranglerNames(c); err != nil {
		return fmt.Errorf("%s: %w", c.File, err)
	}
	if err := p.applyWranglerEnvironment(c); err != nil {
		return fmt.Errorf("%s: %w", c.File, err)
	}

	var obstacles []error
	for _, apply := range []func(*wrangler.Config) error{
		p.applyWranglerPages, p.applyWranglerAssets, p.applyWranglerBuild, p.applyWranglerVariables,
		p.applyWranglerDatabases, p.applyWranglerBlobStores, p.applyWranglerObjects, p.applyWranglerRateLimits,
		p.applyWranglerAnalytics, p.applyWranglerEmail, p.applyWranglerVersion, p.applyWranglerBindings,
		p.applyWranglerBasePath, p.applyWranglerJurisdictions, p.applyWranglerTriggers, p.applyWranglerWorkflows,
	} {
		if err := apply(c); err != nil {
			obstacles = append(obstacles, fmt.Errorf("%s: %w", c.File, err))
		}
	}

	p.publishesWorker = c.WorkersDev != nil && *c.WorkersDev
	switch {
	case len(m.Routes) > 0 || p.options.Dev:
	case c.Route != nil || len(c.Routes) > 0:
		p.isOnlyOnWranglerRoutes = !p.publishesWorker // with routes, Wrangler's default is false
		p.warn("%s: routes are ignored, and the function is served under the cluster's domain: add [[route]] to perigee.toml when you move the DNS records", c.File)
	case c.WorkersDev != nil && !*c.WorkersDev:
		p.jsRuntimeConfig.Private, m.Unpublished = true, true
		p.warn("%s: workers_dev is false and there are no routes, so only triggers and service bindings reach the Worker's code: add [[route]] to perigee.toml to publish it", c.File)
		if p.staticDir != "" && !m.Private {
			m.Assets.RunWorkerFirst = []string{"/*"} // otherwise nodes would serve the files without asking the program
			p.warn("%s: workers_dev is false, so the static assets are only available through their binding: to serve them to service bindings too, set private = true and allowed_callers in perigee.toml", c.File)
		}
	}
	return errors.Join(obstacles...)
}

func (p *Project) checkWorkerLanguage(c *wrangler.Config) error {
	if source.IsPython(p.entryFile) {
		return fmt.Errorf("%s: main: Python Workers are not supported: see docs/write/python.md for WSGI and ASGI apps", c.File)
	}
	return nil
}

// checkWranglerNames checks the names that the function's name is derived from.
func (p *Project) checkWranglerNames(c *wrangler.Config) error {
	topName := c.TopLevelName
	if p.options.Environment.Name == "" {
		topName = "" // an environment that perigee.toml selects may have a name of its own
	}
	return cmp.Or(p.checkFunctionName("name", topName), p.checkFunctionName("name", c.Name))
}

func (p *Project) applyWranglerBuild(c *wrangler.Config) error {
	m, o := p.Manifest, &p.platform
	p.findUnnamedWorker()
	switch {
	case p.entryFile == "" && p.staticDir == "" && m.Build == "":
		return fmt.Errorf("neither main nor assets.directory is set: %s", p.unnamedWorkerAdvice())
	case p.entryFile == "":
		if p.staticDir == "" {
			p.lacksPart("%s: neither main nor assets.directory is set: set one of them, unless the build command generates them", c.File)
		}
		o.Functions, o.Modules = []string{}, []string{"site"}
	case !exists(p.Dir, p.entryFile):
		p.entryFile = cmp.Or(p.findScript(p.entryFile), p.entryFile)
	}
	if m.Build == "" && c.Build.Command != "" {
		m.Build, p.buildDir = c.Build.Command, filepath.FromSlash(c.Build.Cwd)
	}
	o.Modules, o.HasWranglerConfig = append(o.Modules, "callee", "status-text"), true
	p.webSocketBinaryType = "arraybuffer"
	if c.Has(wrangler.BlobMessages) {
		p.webSocketBinaryType = "blob"
	}
	o.Define, o.Alias, o.KeepNames, o.TSConfig = c.Define, c.Alias, c.KeepNames, p.relativeToProject(c.File, c.TSConfig)
	for _, rule := range c.Rules {
		for _, glob := range rule.Globs {
			if rule.Type == "Text" || rule.Type == "Data" {
				o.Rules = append(o.Rules, source.Rule{Glob: glob, Binary: rule.Type == "Data"})
			}
		}
	}
	o.Rules = append(o.Rules, source.Rule{Glob: "*.sql"}, source.Rule{Glob: "*.bin", Binary: true})
	return p.checkRustWorker()
}

func (p *Project) applyWranglerAssets(c *wrangler.Config) error {
	if p.staticDir = cmp.Or(p.staticDir, p.relativeToProject(c.File, c.Assets.Directory)); p.staticDir == "" {
		p.checkUnbuiltAssets(c)
		return nil
	}
	a := &p.Manifest.Assets
	a.HTMLHandling = cmp.Or(a.HTMLHandling, c.Assets.HTMLHandling, defaultHTMLHandling)
	a.NotFoundHandling = cmp.Or(a.NotFoundHandling, c.Assets.NotFoundHandling)
	a.NoNavigation = !c.Has(wrangler.AssetNavigation)
	p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: cmp.Or(c.Assets.Binding, assetsBinding), Type: bindAssets})
	switch patterns, isList := c.Assets.RunWorkerFirst.([]any); {
	case a.RunWorkerFirst != nil:
	case p.entryFile == "":
		a.RunWorkerFirst = []string{"!/*"}
	case isList:
		for _, pattern := range patterns {
			a.RunWorkerFirst = append(a.RunWorkerFirst, fmt.Sprint(pattern))
		}
	case c.Assets.RunWorkerFirst == true:
		a.RunWorkerFirst = []string{"/*"}
	case c.Assets.RunWorkerFirst != nil && c.Assets.RunWorkerFirst != false:
		return errors.New("assets.run_worker_first: expected true, false or a list of patterns")
	}
	return nil
}

func (p *Project) applyWranglerVariables(c *wrangler.Config) error {
	for _, name := range slices.Sorted(maps.Keys(c.Vars)) {
		value, isText := c.Vars[name].(string)
		if !isText && !p.hasVariable(name) {
			encoded, err := json.Marshal(c.Vars[name])
			if err != nil {
				return fmt.Errorf("vars.%s: %w", name, err)
			}
			value = string(encoded)
			p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: name, Type: bindJSON})
		}
		p.setVariable(name, value)
	}
	secrets := c.Secrets.Required
	for _, b := range c.StoreSecrets {
		secrets, p.jsRuntimeConfig.Bindings = append(secrets, b.Binding), append(p.jsRuntimeConfig.Bindings, binding{Name: b.Binding, Type: bindSecret})
	}
	for _, b := range c.Hyperdrive {
		secrets, p.jsRuntimeConfig.Bindings = append(secrets, b.Binding), append(p.jsRuntimeConfig.Bindings, binding{Name: b.Binding, Type: bindHyperdrive})
	}
	for _, name := range secrets {
		if !p.hasVariable(name) {
			p.Manifest.Secrets = append(p.Manifest.Secrets, name)
		}
	}
	// Wrangler's configuration rarely lists secrets, but the file with their local values shows which ones exist.
	local, _ := strict.ReadThirdPartyConfig(filepath.Join(p.Dir, ".dev.vars")) // the file is optional
	entries, _ := dotenv.Parse(".dev.vars", local)                             // `perigee dev` reports invalid entries
	for _, e := range entries {
		if !p.hasVariable(e.Name) && e.Value != "" && !p.options.Dev {
			p.warn(".dev.vars sets %s, which a deploy does not upload: run `perigee secret set` first, and add the name to secrets in perigee.toml if the project lists any", e.Name)
		}
	}
	return nil
}

// LocalReadsHint suggests local reads to a project that was written for Workers KV, whose reads are stale anyway. It
// returns "" for other projects, and if the manifest has made the choice.
func (p *Project) LocalReadsHint() string {
	m := p.Manifest
	hasChoice := func(name string) bool {
		b := m.State[name]
		return b.Reads == "" && b.Store == "" && b.Function == ""
	}
	if m.Reads != "" || !slices.ContainsFunc(p.workersKVBuckets, hasChoice) {
		return ""
	}
	return "KV reads go to the primary; reads = \"local\" serves them nearby, up to 5 s old: see `perigee help manifest reads`"
}

func (p *Project) applyWranglerBindings(c *wrangler.Config) error {
	m := p.Manifest
	p.applyWranglerBuckets(c)
	for _, s := range c.Services {
		function := toDNSLabel(s.Service)
		allowed := function
		if !s.IsForPreviews {
			allowed = p.serviceFunction(function)
		}
		if s.Service == c.Name {
			function = cmp.Or(p.options.Name, m.Name)
			allowed = function
		} else if !foreignNamePattern.MatchString(s.Service) {
			return fmt.Errorf("services: the binding %s names the invalid service %q: %s", s.Binding, s.Service, foreignNameAdvice)
		}
		if allowed != "" {
			p.allowOutboundTo(allowed)
		}
		p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{
			Name:       s.Binding,
			Type:       bindService,
			Resource:   function,
			Entrypoint: s.Entrypoint,
			Props:      s.Props,
		})
	}
	for _, q := range c.Queues.Producers {
		address := p.queueAddress(c, q.Queue)
		if address == "" {
			return fmt.Errorf("queues.producers: the binding %s sends to %q, which this Worker does not consume: name the consuming function in perigee.toml, as in wrangler.queues.%[2]s = \"FUNCTION\"", q.Binding, q.Queue)
		}
		b := binding{Name: q.Binding, Type: bindQueue, Resource: address, DelaySeconds: q.DeliveryDelay}
		if c.CompatibilityDate != "" && !c.Has(wrangler.JSONMessages) {
			b.Props = map[string]any{"contentType": "v8"}
		}
		p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, b)
	}
	for _, name := range c.UnsupportedBindings {
		p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: name, Type: bindUnsupported})
	}
	seen := map[string]bool{}
	for _, b := range p.jsRuntimeConfig.Bindings {
		if b.Name == "" || seen[b.Name] {
			return fmt.Errorf("the name %q of a %s binding is empty or already in use", b.Name, b.Type)
		}
		seen[b.Name] = true
	}
	return nil
}

// kvNamespaceIDPattern matches real IDs, but not placeholders such as "<YOUR_ID>", which templates repeat for different namespaces.
var kvNamespaceIDPattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

func (p *Project) allowOutboundTo(function string) {
	if rule := "fn:" + function; !slices.Contains(p.Manifest.Outbound, rule) {
		p.Manifest.Outbound = append(p.Manifest.Outbound, rule)
	}
}

// queueAddress returns QUEUE for a queue of this function, QUEUE.FUNCTION for one of another function, or "".
func (p *Project) queueAddress(c *wrangler.Config, queue string) string {
	if function := p.Manifest.Wrangler.Queues[queue]; function != "" {
		p.allowOutboundTo(function)
		return toDNSLabel(queue) + "." + function
	}
	if slices.ContainsFunc(c.Queues.Consumers, func(q wrangler.Consumer) bool { return q.Queue == queue }) ||
		slices.ContainsFunc(p.Manifest.On, func(t perigee.Trigger) bool { return t.Queue == toDNSLabel(queue) }) {
		return toDNSLabel(queue)
	}
	return ""
}

func (p *Project) applyWranglerTriggers(c *wrangler.Config) error {
	for i, expression := range c.Triggers.Crons {
		t := perigee.Trigger{Cron: crontabFromQuartz(expression)}
		if i > 0 {
			t.Path = fmt.Sprintf("/scheduled/%d", i+1)
		}
		if err := checkCron(t); err != nil {
			return fmt.Errorf("triggers.crons: %q: %w", expression, err)
		}
		p.addTrigger(t, trigger{Name: expression, HandlerRequired: true, isSeparate: true})
	}
	for _, q := range c.Queues.Consumers {
		if q.Queue == "" || (q.Type != "" && q.Type != "worker") {
			return fmt.Errorf("queues.consumers: queue %q of type %q is not supported: name a queue and export a queue() handler", q.Queue, q.Type)
		}
		t := perigee.Trigger{
			Queue: toDNSLabel(q.Queue),
			Path:  "/queues/" + toDNSLabel(q.Queue),
			Batch: cmp.Or(q.MaxBatchSize, defaultWorkersBatchSize),
			Retry: defaultWorkersRetries,
		}
		if q.MaxRetries != nil {
			t.Retry = cmp.Or(*q.MaxRetries, perigee.NoRetry)
		}
		details := trigger{
			Name:            q.Queue,
			HandlerRequired: true,
			isSeparate:      true,
			RetryDelay:      q.RetryDelay,
			DeadLetterQueue: p.queueAddress(c, q.DeadLetterQueue),
		}
		if q.DeadLetterQueue != "" && details.DeadLetterQueue == "" {
			p.warn("%s: the dead-letter queue %q has no known consumer, so failed messages stay with %q: see them with `perigee queue peek --dead`", c.File, q.DeadLetterQueue, t.Queue)
		}
		t.Concurrency = q.MaxConcurrency
		p.addTrigger(t, details)
	}
	return nil
}
