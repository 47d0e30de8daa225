package project

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/manifest"
)

func (p *Project) loadWrangler() (*wrangler.Config, error) {
	load := wrangler.Load
	if p.options.Environment.IsPreview() {
		load = wrangler.LoadPreview
	}
	return load(p.Dir, p.Manifest.Wrangler.Environment, p.toleratedBindings())
}

var absoluteURLPattern = regexp.MustCompile(`^(//|[a-zA-Z][a-zA-Z\d+.-]*:)`)

func (p *Project) applyWranglerBasePath(c *wrangler.Config) error {
	base := c.Assets.BasePath
	if absoluteURLPattern.MatchString(base) || strings.ContainsAny(base, `\?#%`) || strings.ContainsFunc(base, unicode.IsControl) {
		return fmt.Errorf(`assets.base_path: invalid path %q: expected one such as "/docs/", without a host, a query or escapes`, base)
	}
	if p.staticDir != "" {
		p.Manifest.Assets.BasePath = strings.TrimSuffix(path.Clean("/"+base), "/")
	}
	return nil
}

// applyWranglerVersion binds version_metadata, unless the project ignores or supplies it, as it once had to.
func (p *Project) applyWranglerVersion(c *wrangler.Config) error {
	name := c.Version.Binding
	if name == "" || slices.Contains(p.toleratedBindings(), name) {
		return nil
	}
	if p.hasVariable(name) {
		return fmt.Errorf("version_metadata: env.%s is already a variable or a secret: rename one of them", name)
	}

	p.Manifest.VersionVariable = name
	p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: name, Type: bindVersion})
	return nil
}

// applyWranglerJurisdictions refuses a store that the function's residency does not keep in its jurisdiction. It needs the bindings.
func (p *Project) applyWranglerJurisdictions(c *wrangler.Config) error {
	m := p.Manifest
	var errs []error
	for _, j := range c.Jurisdictions {
		b := p.bindingByName(j.Binding)
		if b.Name == "" && slices.Contains(m.Wrangler.Ignore, j.Binding) {
			continue
		}

		group := j.Name
		if group == "eu" { // the group of that name includes London and Zurich
			group = "eu27"
		}
		resides := manifest.ResidesIn(&m.Placement, group, perigee.BuiltinRegions())
		store := p.storeBehind(b)
		m.Jurisdictions = append(m.Jurisdictions, perigee.StoreJurisdiction{Binding: j.Binding, Group: group, Owner: store.Owner})

		switch {
		case !resides:
			errs = append(errs, fmt.Errorf("%s: %s has the jurisdiction %q: keep the function there with placement.residency = [%q] in perigee.toml, or remove the key", j.Key, j.Binding, j.Name, group))
		case store.Owner != "":
			p.ownerResidency = append(p.ownerResidency, ConfinedStore{store, group})
		}
	}
	return errors.Join(errs...)
}

// storeBehind returns the store of a binding, or the zero store.
func (p *Project) storeBehind(b binding) manifest.Store {
	for _, s := range manifest.Stores(p.Manifest) {
		if storeBindings[s.Kind] == b.Type && s.Name == b.Resource {
			return s
		}
	}
	return manifest.Store{}
}

// ConfinedStore is a store whose data must stay within a group of regions.
type ConfinedStore struct {
	manifest.Store
	Group string
}

// OwnerResidency lists the stores of other functions that the Worker binds with a jurisdiction.
func (p *Project) OwnerResidency() []ConfinedStore { return p.ownerResidency }
