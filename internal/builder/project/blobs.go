package project

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/cluster/objectaccess"
	"github.com/perigee-edge/perigee/internal/cluster/storekind"
)

// applyWranglerBlobStores declares the R2 buckets. A table of perigee.toml with the same binding or name takes precedence.
func (p *Project) applyWranglerBlobStores(c *wrangler.Config) error {
	m := p.Manifest
	p.r2Residency = map[string]string{}
	for _, r2 := range c.R2Buckets {
		if slices.Contains(m.Wrangler.Ignore, r2.Binding) {
			continue
		}
		group := r2.Jurisdiction
		if group == "eu" { // the group of that name includes London and Zurich
			group = "eu27"
		}
		if group != "" && !objectaccess.ResidesIn(&m.Placement, group, perigee.BuiltinRegions()) {
			return fmt.Errorf("r2_buckets: %s has the jurisdiction %q: keep the function there with placement.residency = [%q] in perigee.toml, or remove the key", r2.Binding, r2.Jurisdiction, group)
		}
		name := cmp.Or(p.storeWithBinding(storekind.Blob, r2.Binding), toDNSLabel(r2.Name), toDNSLabel(r2.Binding))
		if m.Blobs == nil {
			m.Blobs = map[string]perigee.BlobStore{}
		}
		if _, declared := m.Blobs[name]; !declared {
			m.Blobs[name] = perigee.BlobStore{}
		}
		p.r2Stores = append(p.r2Stores, name)
		if group != "" {
			p.r2Residency[name] = group
		}
		p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: r2.Binding, Type: bindR2, Resource: name})
	}
	return nil
}

// R2Stores returns the names of the blob stores that come from a Wrangler file.
func (p *Project) R2Stores() []string { return p.r2Stores }

// R2Residency returns the group of regions for each of the R2Stores that has a jurisdiction.
func (p *Project) R2Residency() map[string]string { return p.r2Residency }
