package storechange

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/cluster/storekind"
	"github.com/perigee-edge/perigee/node/admin"
)

// UnsharedNamespaces warns about those of a Worker's KV namespaces for which another function has a separate bucket. It leaves
// out what the nodes refuse.
func UnsharedNamespaces(m *perigee.Manifest, functions []admin.FunctionStatus) (warnings []string) {
	live := &perigee.Manifest{}
	for _, fn := range functions {
		if fn.Name == m.Name {
			live = &fn.Live.Manifest
		}
	}
	for _, s := range storekind.Bucket.All(m) {
		if !s.IsOwn() || s.ID == "" {
			continue
		}
		_, deployed := s.Kind.WithID(live, s.ID)
		for _, fn := range functions {
			other := &fn.Live.Manifest
			sameID, hasID := s.Kind.WithID(other, s.ID)
			sameName, hasName := s.Kind.Named(other, s.Name)
			switch {
			case fn.Name == m.Name:
			case hasID && !s.NeedsUniqueID(live):
				warnings = append(warnings, fmt.Sprintf("the KV namespace %s is not shared with %s: each function has a separate bucket; to use the data of %[2]s, %s; to keep them separate, set %s.id to another value",
					s.ID, fn.Name, storekind.SharingAdvice(m, s, other, sameID), s.KeyIn(m)))
			case !deployed && hasName && sameName.IsOwn() && sameName.ID == "" && mayPredateIDs(other) && other.Environment.Name == m.Environment.Name:
				warnings = append(warnings, fmt.Sprintf("%s has a separate %s, whose namespace ID is not recorded; if it is %s too, %s",
					fn.Name, s, s.ID, storekind.SharingAdvice(m, s, other, sameName)))
			}
		}
	}
	return warnings
}

// mayPredateIDs reports whether a manifest may be that of a Worker which was deployed before 0.6.
func mayPredateIDs(m *perigee.Manifest) bool {
	return m.Source != "" && !strings.HasSuffix(m.Source, ".py") && defaults.IsProvidedAt(m.Compatibility, levelOf05)
}

const levelOf05 = 8 // see package feature
