package project

import (
	"cmp"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// applyWranglerBlobStores declares the R2 buckets. A table of perigee.toml with the same binding or name takes precedence.
func (p *Project) applyWranglerBlobStores(c *wrangler.Config) error {
	m := p.Manifest
	for _, r2 := range c.R2Buckets {
		if slices.Contains(m.Wrangler.Ignore, r2.Binding) {
			continue
		}
		name := cmp.Or(p.storeWithBinding(manifest.Blob, r2.Binding), toDNSLabel(r2.Name), toDNSLabel(r2.Binding))
		if m.Blobs == nil {
			m.Blobs = map[string]perigee.BlobStore{}
		}
		if _, declared := m.Blobs[name]; !declared {
			m.Blobs[name] = perigee.BlobStore{}
		}
		p.r2Stores = append(p.r2Stores, name)
		p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: r2.Binding, Type: bindR2, Resource: name})
	}
	return nil
}

// R2Stores returns the names of the blob stores that come from a Wrangler file.
func (p *Project) R2Stores() []string { return p.r2Stores }
