package project

import (
	"cmp"
	"crypto/sha256"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// applyWranglerBuckets declares the KV namespaces. A table of perigee.toml with the same binding or name takes precedence.
func (p *Project) applyWranglerBuckets(c *wrangler.Config) {
	m := p.Manifest
	byID := map[string]string{}
	for _, kv := range c.KVNamespaces {
		name, first := toDNSLabel(kv.Binding), byID[kv.ID]
		if kvNamespaceIDPattern.MatchString(kv.ID) { // two bindings of one namespace share their data
			name = cmp.Or(first, name)
		}
		name = cmp.Or(p.storeWithBinding(manifest.Bucket, kv.Binding), name)
		b := m.State[name]
		switch {
		case kv.ID == "":
		case first == "":
			byID[kv.ID] = name
			b.ID = cmp.Or(b.ID, p.bucketID(kv.ID, b))
		case first != name && b.ID == "":
			p.warn("kv_namespaces: the buckets %s and %s are separate, although both have the ID %q: give them different IDs, or the same 32 hexadecimal digits to share the data", first, name, kv.ID)
		}
		if m.State == nil {
			m.State = map[string]perigee.Bucket{}
		}
		m.State[name] = b
		p.workersKVBuckets = append(p.workersKVBuckets, name)
		p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: kv.Binding, Type: bindKV, Resource: name})
	}
}

// bucketID returns the ID of a namespace, or of an environment's copy. As in production, that ID identifies the copy after a
// rename, and for Workers that share it under different names.
func (p *Project) bucketID(namespace string, b perigee.Bucket) string {
	if p.hasOwnResourceIDs() {
		return namespace
	}
	if b.Function == "" && b.AllowedFunctions == nil { // no other Worker's copy is the same
		namespace += "\n" + p.Manifest.Name
	}

	e := p.options.Environment
	sum := sha256.Sum256([]byte(namespace + "\n" + e.Branch))
	return fmt.Sprintf("%s-%x", e.Name, sum[:8])
}
