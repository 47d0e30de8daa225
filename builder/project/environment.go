package project

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// selectEnvironment returns the manifest of the environment that the options name, before another platform's
// configuration completes it. A project that defines environments accepts only those, so that a typo deploys nothing.
func selectEnvironment(dir string, top *perigee.Manifest, doc *strict.Doc, o Options) (*perigee.Manifest, error) {
	name := o.Environment.Name
	if name == "" {
		top.Environments = nil
		return top, nil
	}
	defined := slices.Collect(maps.Keys(top.Environments))
	var inWrangler []string
	if wrangler.Find(dir) != "" {
		var err error
		if _, inWrangler, err = wrangler.Environments(dir); err != nil {
			return nil, err
		}
	}
	defined = slices.DeleteFunc(append(defined, inWrangler...), func(s string) bool { return s == perigee.PreviewEnvironment })
	switch {
	case o.Environment.IsPreview() || slices.Contains(defined, name):
	case name == bundle.Production || name == "prod":
		return nil, fmt.Errorf("the environment %s is not defined: the top level of the configuration is production, so omit --env", name)
	case len(defined) > 0:
		slices.Sort(defined)
		return nil, fmt.Errorf("the environment %s is not defined (found: %s): add [environments.%[1]s] to %[3]s", name, strings.Join(slices.Compact(defined), ", "), bundle.ManifestName)
	}
	m, err := bundle.SelectEnvironment(top, doc, o.Environment)
	if err == nil && m.Wrangler.Environment == "" && slices.Contains(inWrangler, name) {
		m.Wrangler.Environment = name
	}
	return m, err
}

// inherits reports whether a part of another platform's top-level configuration applies to the selected environment.
func (p *Project) inherits(part string) bool {
	return p.options.Environment.Name == "" || p.Manifest.Wrangler.Environment != "" || slices.Contains(p.Manifest.Inherit, part)
}

// serviceFunction returns the function that a service binding may call in the selected environment.
func (p *Project) serviceFunction(function string) string {
	if p.inherits(bundle.InheritOutbound) || slices.Contains(p.Manifest.Outbound, "fn:"+function) {
		return function
	}
	return bundle.Counterpart(function, p.options.Environment)
}

// skipsTrigger reports whether the selected environment leaves out a trigger from another platform's configuration.
func (p *Project) skipsTrigger(t perigee.Trigger) bool {
	switch {
	case t.Cron == "" || slices.ContainsFunc(p.Manifest.On, func(own perigee.Trigger) bool { return own.Cron == t.Cron }):
		return false
	case p.options.Environment.IsPreview():
		return true
	}
	return !p.inherits(bundle.InheritTriggers)
}

// setPlatformVariable is setVariable for a variable from another platform's configuration.
func (p *Project) setPlatformVariable(name, value string) {
	if p.inherits(bundle.InheritVariables) {
		p.setVariable(name, value)
	}
}

// addPlatformOutbound adds rules from another platform's configuration. An environment gets those that may reach
// production only if it inherits them.
func (p *Project) addPlatformOutbound(production *perigee.Manifest, rules []string) {
	m := p.Manifest
	for _, rule := range rules {
		reachesProduction := strings.HasPrefix(rule, origin.TCP+"://") || bundle.IsOwnOrigin(production, rule)
		if !slices.Contains(m.Outbound, rule) && (!reachesProduction || p.inherits(bundle.InheritOutbound)) {
			m.Outbound = append(m.Outbound, rule)
		}
	}
}

// errIsProduction means that the selected section of a Wrangler configuration has the name of the top level. As in
// Wrangler, it then is production, and must not be isolated from it.
var errIsProduction = errors.New("the environment has production's name")

// applyWranglerEnvironment names the function and removes the parts of a Wrangler configuration that the selected
// environment does not inherit. A section under Wrangler's env keeps the meaning that it has in Wrangler.
func (p *Project) applyWranglerEnvironment(c *wrangler.Config) error {
	m := p.Manifest
	if p.options.Environment.Name == "" {
		m.Name = cmp.Or(m.Name, toDNSLabel(c.Name))
		return nil
	}
	topName := c.TopLevelName
	ownName := ""
	if e := p.options.Environment; p.options.Name == "" && m.Wrangler.Environment == e.Name && !e.IsPreview() {
		switch ownName = toDNSLabel(c.Name); {
		case ownName == "":
		case m.Name == "" && ownName == toDNSLabel(topName):
			return errIsProduction
		case ownName == m.Name || ownName == toDNSLabel(topName):
			return fmt.Errorf("env.%s has production's name, but %s names the function itself: to deploy production with this section, "+
				"set wrangler.environment = %[1]q in %[2]s and omit --env; to deploy a copy, remove name from the section", e.Name, bundle.ManifestName)
		case m.Name != "":
			ownName = ""
		}
	}
	if !p.inherits(bundle.InheritVariables) && !c.OwnVariables {
		c.Vars = nil
	}
	if c.InheritsTriggers && len(c.Triggers.Crons) > 0 && !p.options.Environment.IsPreview() {
		p.warn("%s: as in Wrangler, the environment %s runs the schedules of the top level: to turn them off, set triggers.crons to [] in its section", c.File, m.Wrangler.Environment)
	}
	if m.Name = cmp.Or(m.Name, toDNSLabel(topName), ownName); m.Name == "" {
		return nil // completeManifest names the function after its directory
	}
	return p.nameFunction(ownName)
}

// nameFunction gives the function its final name. ownName replaces the usual name of an environment, unless it is empty.
func (p *Project) nameFunction(ownName string) (err error) {
	if p.ProductionName != "" {
		return nil
	}
	m, e := p.Manifest, p.options.Environment
	m.Name = cmp.Or(p.options.Name, m.Name)
	p.ProductionName = m.Name
	if e.Name == "" || m.Name == "" {
		return nil
	}
	e.Of, m.Name = m.Name, ownName
	if ownName == "" {
		m.Name, err = e.FunctionName()
	}
	if e.IsPreview() {
		e.TTL = cmp.Or(e.TTL, perigee.DefaultPreviewTTL)
	}
	m.Environment, p.options.Name = e, m.Name
	return err
}

// NotInherited describes the settings of production that an environment's manifest lacks. It leaves out the kinds of
// settings for which the environment has values of its own, except variables.
func NotInherited(production, m *perigee.Manifest) (notes []string) {
	note := func(what string, names []string) {
		if len(names) > 0 {
			notes = append(notes, what+" "+strings.Join(names, ", "))
		}
	}
	note("variables", slices.DeleteFunc(slices.Sorted(maps.Keys(production.Env)), func(name string) bool {
		_, ok := m.Env[name]
		return ok || slices.Contains(m.Secrets, name)
	}))
	for _, scheme := range []string{"fn:", "tcp://"} {
		isOtherScheme := func(s string) bool { return !strings.HasPrefix(s, scheme) || s == "fn:"+production.Name }
		if len(slices.DeleteFunc(slices.Clone(m.Outbound), func(s string) bool { return isOtherScheme(s) || s == "fn:"+m.Name })) == 0 {
			note("outbound", slices.DeleteFunc(slices.Clone(production.Outbound), isOtherScheme))
		}
	}
	for _, s := range production.Outbound {
		callee, ok := strings.CutPrefix(s, "fn:")
		if own := bundle.Counterpart(callee, m.Environment); ok && callee != production.Name && slices.Contains(m.Outbound, "fn:"+own) && !slices.Contains(m.Outbound, s) {
			notes = append(notes, fmt.Sprintf("outbound %s; calls to %s go to %s", s, callee, own))
		}
	}
	note("outbound", slices.DeleteFunc(slices.Clone(production.Outbound), func(s string) bool {
		return slices.Contains(m.Outbound, s) || !bundle.IsOwnOrigin(production, s)
	}))
	var schedules, events, senders []string
	for _, t := range production.On {
		has := func(match func(perigee.Trigger) bool) bool { return slices.ContainsFunc(m.On, match) }
		switch {
		case t.Cron != "" && !has(func(o perigee.Trigger) bool { return o.Cron != "" }):
			schedules = append(schedules, fmt.Sprintf("%q", t.Cron))
		case t.Event != "" && !has(func(o perigee.Trigger) bool { return o.Event == t.Event }):
			events = append(events, t.Event)
		case t.Key != "" && !has(func(o perigee.Trigger) bool { return o.Queue == t.Queue && o.Key != "" }):
			senders = append(senders, t.Queue)
		}
	}
	external := map[*manifest.StoreKind][]string{}
	for _, s := range manifest.Stores(production) {
		if here, _ := s.Kind.Named(m, s.Name); s.External != "" && here.External == "" {
			external[s.Kind] = append(external[s.Kind], s.Name)
		}
	}
	note("schedules", schedules)
	note("events", events)
	note("the sender keys of the queues", senders)
	note("allowed_senders of the queues", slices.DeleteFunc(slices.Sorted(maps.Keys(production.AllowedSenders)), func(queue string) bool {
		_, listed := m.AllowedSenders[queue]
		return listed || len(production.AllowedSenders[queue]) == 0
	}))
	note("the external store of the buckets", external[manifest.Bucket])
	note("the S3 service of the blob stores", external[manifest.Blob])
	if production.Account != "" && m.Account == "" {
		notes = append(notes, fmt.Sprintf("the account %s and its budgets", production.Account))
	}
	return notes
}

// checkEnvironmentOption validates Options.Environment.
func checkEnvironmentOption(e perigee.Environment) error {
	switch {
	case e == perigee.Environment{}:
		return nil
	case !e.IsPreview():
		return bundle.CheckEnvironmentName(e.Name)
	case e.Name != perigee.PreviewEnvironment:
		return errors.New("only a preview has a branch")
	}
	return bundle.CheckBranch(e.Branch)
}
