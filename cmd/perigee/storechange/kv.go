package storechange

import (
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
)

// UnsharedNamespaces warns about those of a Worker's KV namespaces for which another function has a separate bucket. It leaves
// out what the nodes refuse.
func UnsharedNamespaces(m *perigee.Manifest, functions []admin.FunctionStatus) (warnings []string) {
	live := liveManifest(m.Name, functions)
	for _, s := range manifest.Bucket.All(m) {
		if !s.IsOwn() || s.ID == "" {
			continue
		}
		for _, fn := range functions {
			other := &fn.Live.Manifest
			sameID, hasID := s.Kind.WithID(other, s.ID)
			if fn.Name != m.Name && hasID && !s.NeedsUniqueID(live) {
				warnings = append(warnings, fmt.Sprintf("the KV namespace %s is not shared with %s: each function has a separate bucket; to use the data of %[2]s, %s; to keep them separate, set %s.id to another value",
					s.ID, fn.Name, manifest.SharingAdvice(m, s, other, sameID), s.KeyIn(m)))
			}
		}
	}
	return warnings
}
