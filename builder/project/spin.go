package project

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/spintoml"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/spin"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// isSpinApp reports whether spin.toml describes the function, because nothing else names its code.
func (p *Project) isSpinApp(file string) bool {
	m := p.Manifest
	namesCode := file != "" || m.Wasm != "" || m.Source != "" || m.Container != nil
	return !namesCode && exists(p.Dir, spintoml.FileName) && wrangler.Find(p.Dir) == ""
}

// applySpin completes the manifest from spin.toml.
func (p *Project) applySpin(production *perigee.Manifest) error {
	m, file := p.Manifest, filepath.Join(p.Dir, spintoml.FileName)
	text, err := strict.ReadThirdPartyConfig(file)
	if err != nil {
		return err
	}
	app, err := spintoml.Parse(file, text)
	if err != nil {
		return err
	}
	p.spinApp, p.warnings = app, append(p.warnings, app.Warnings...)

	if !p.isWritten("build") {
		app.BuildComponent()
		m.Build = app.Build
	}
	m.Wasm = manifestPath(app.Source, "app.wasm")
	p.applySpinRoutes()
	p.applySpinVariables()

	err = errors.Join(p.checkFunctionName("application.name", app.Name), p.applySpinFiles(), p.applySpinStores())
	if err == nil && !p.isWritten("outbound") {
		err = p.applySpinHosts(production)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}

	m.Name = cmp.Or(m.Name, toDNSLabel(app.Name))
	return p.nameAfterPath("")
}

func (p *Project) applySpinRoutes() {
	m, routes := p.Manifest, p.spinApp.Routes
	p.setVariable(spin.RoutesKey, strings.Join(routes, " "))

	// The runtime matches the routes. This one makes the function's URL lead to the application.
	isUnrouted := len(m.Routes) == 0 && !m.Private && len(p.spinApp.PublicMounts) == 0
	if prefix := spin.Prefix(routes[0]); isUnrouted && len(routes) == 1 && prefix != "" {
		m.Routes = []perigee.Route{{Path: prefix}}
	}
}

// applySpinVariables makes each required variable a secret. Like a default in the code, a variable's default applies in
// every environment.
func (p *Project) applySpinVariables() {
	app := p.spinApp
	for name, value := range app.Component.Environment {
		p.setPlatformVariable(name, value)
	}
	for name, template := range app.Component.Variables {
		p.setVariable(spin.TemplateKey(name), template)
	}

	for _, name := range slices.Sorted(maps.Keys(app.Variables)) {
		switch v, key := app.Variables[name], spin.ValueKey(name); {
		case p.hasVariable(key):
		case v.Required:
			p.Manifest.Secrets = append(p.Manifest.Secrets, key)
		default:
			p.setVariable(key, *v.Default)
			if v.Secret {
				p.warn("the secret variable %s has its default value, which is stored unencrypted: to set another, add %q to secrets in %s", name, key, bundle.ManifestName)
			}
		}
	}
}

func (p *Project) applySpinStores() error {
	m, c := p.Manifest, p.spinApp.Component
	return errors.Join(
		declareSpinStores(p, manifest.Bucket, c.Buckets, &m.State, func(b *perigee.Bucket) *string { return &b.Binding }),
		declareSpinStores(p, manifest.SQL, c.Databases, &m.SQL, func(d *perigee.Database) *string { return &d.Binding }),
	)
}

// declareSpinStores adds a store for each label, unless a table of perigee.toml has it as its binding or name. A label
// that is not a valid name becomes the store's binding.
func declareSpinStores[S any](p *Project, kind *manifest.StoreKind, labels []string, stores *map[string]S, bindingOf func(*S) *string) error {
	for _, label := range labels {
		if p.storeWithBinding(kind, label) != "" {
			continue
		}

		name := toDNSLabel(label)
		store := (*stores)[name]
		if name != label {
			if *bindingOf(&store) != "" || slices.Contains(labels, name) {
				return fmt.Errorf("the store %q would share the name %s with another: declare a store with binding = %[1]q in %[3]s", label, name, bundle.ManifestName)
			}
			*bindingOf(&store) = label
		}

		if *stores == nil {
			*stores = map[string]S{}
		}
		(*stores)[name] = store
	}
	return nil
}

func (p *Project) applySpinHosts(production *perigee.Manifest) error {
	const advice = "change the entry, or replace the list with outbound in " + bundle.ManifestName

	for _, entry := range p.spinApp.Component.Hosts {
		expanded, err := spin.Expand(entry, p.plainSpinValue)
		if err != nil {
			return fmt.Errorf("allowed_outbound_hosts: %q: %w", entry, err)
		}
		rules, exact, err := spintoml.OutboundRules(expanded)
		if err != nil {
			return fmt.Errorf("allowed_outbound_hosts: %q: %w: %s", entry, err, advice)
		}
		if !exact {
			p.warn("allowed_outbound_hosts: %q has no exact equivalent, and becomes %q: for other ports or protocols, %s", entry, rules, advice)
		}
		p.addPlatformOutbound(production, rules)
	}
	return nil
}

// plainSpinValue returns a variable of the application that is not a secret.
func (p *Project) plainSpinValue(name string) (string, error) {
	value, ok := p.Manifest.Env[spin.ValueKey(name)]
	if !ok {
		return "", fmt.Errorf("the value of %s must be known during the deploy: set env.%s in %s, or replace the list with outbound there", name, spin.ValueKey(name), bundle.ManifestName)
	}
	return value, nil
}
