package project

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/wrangler"
)

var bindingNamePattern = regexp.MustCompile(`^[\w$-]+$`)

// toleratedBindings returns the names that may be unsupported, because the project ignores or supplies them.
func (p *Project) toleratedBindings() []string {
	w := p.Manifest.Wrangler
	return slices.AppendSeq(slices.Clone(w.Ignore), maps.Keys(w.Bindings))
}

// applyWranglerAnalytics binds each dataset to the function's log, unless the project has a module for it. The log
// does not last, so the owner has to accept that.
func (p *Project) applyWranglerAnalytics(c *wrangler.Config) error {
	for _, d := range c.Datasets {
		if _, isSupplied := p.Manifest.Wrangler.Bindings[d.Binding]; isSupplied {
			continue
		}

		b := binding{Name: d.Binding, Type: bindAnalytics, Resource: cmp.Or(d.Dataset, d.Binding)}
		p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, b)
		if !p.options.Dev && !slices.Contains(p.Manifest.Wrangler.Ignore, d.Binding) {
			p.lacksPart("Perigee has no Analytics Engine, so the data points of %s would only be logged: accept that with "+
				"wrangler.ignore = [%[1]q] in perigee.toml, or %s", d.Binding, wrangler.SupplyAdvice(d.Binding, "analytics-binding.ts"))
		}
	}
	return nil
}

// applyWorkerExtensions applies the keys that add the project's own bindings and incoming mail. They need no Wrangler file.
func (p *Project) applyWorkerExtensions() error {
	m, w := p.Manifest, p.Manifest.Wrangler
	if len(w.Bindings) == 0 && w.EmailSecret == "" && w.EmailSender == "" {
		return nil
	}
	if m.Source == "" || source.IsPython(m.Source) {
		return errors.New("wrangler: bindings, email_secret and email_sender need a JavaScript or TypeScript program: remove them")
	}

	p.platform.Supplied = map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(w.Bindings)) {
		if err := p.supplyBinding(name, w.Bindings[name]); err != nil {
			return fmt.Errorf("wrangler.bindings.%s: %w", name, err)
		}
	}
	return p.receiveEmail()
}

func (p *Project) supplyBinding(name, file string) error {
	if !bindingNamePattern.MatchString(name) {
		return errors.New("invalid name: " + foreignNameAdvice)
	}
	if p.hasVariable(name) || p.bindingByName(name).Name != "" {
		return fmt.Errorf("env.%s is already a variable, a secret or a binding that Perigee provides: remove one of the two", name)
	}

	b := binding{Name: name, Type: bindModule, Resource: file, Props: p.emailRestrictions[name]}
	p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, b)
	return p.supplyModule(name, file)
}

// supplyModule has the bundler load a file before the program. The file need not exist yet, because a build may write it.
func (p *Project) supplyModule(name, file string) error {
	if !source.IsJavaScript(file) || filepath.IsAbs(file) {
		return fmt.Errorf(`invalid module %q: expected the relative path of a JavaScript or TypeScript file, such as "./binding.ts"`, file)
	}

	p.platform.Supplied[name] = filepath.ToSlash(filepath.Clean(file))
	return nil
}

// checkSuppliedModules rejects a module that is missing after the build.
func (p *Project) checkSuppliedModules() error {
	for _, name := range slices.Sorted(maps.Keys(p.platform.Supplied)) {
		if file := p.platform.Supplied[name]; !exists(p.Dir, file) {
			return fmt.Errorf("the module %s for %s does not exist: write it, or copy an example (docs/reference/platforms.md#supplying-a-binding)", file, name)
		}
	}
	return nil
}
