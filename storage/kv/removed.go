package kv

import (
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/replica"
)

// removedStores implements group.Kind.Removed.
func (s *Service) removedStores(v *perigee.View, g *replica.Group, c *replica.Summary) (notices []string) {
	if v.Desired.Functions[g.Name()] == nil {
		return nil
	}

	for _, k := range s.describe(g.Name(), c, g.Status().Settings) {
		isInternal := k.Kind == "" && slices.Contains([]string{Schedules, Events, Webhooks}, k.Bucket)
		if k.Until.IsZero() || !k.HasData() || isInternal {
			continue
		}

		fate := fmt.Sprintf("will be deleted on %s: to keep it, declare it again or roll back", k.Until.Format(time.DateOnly))
		if k.Location != "" {
			fate = "its objects stay there until you delete them"
		}
		notices = append(notices, fmt.Sprintf("%s is no longer declared, and %s", Describe(k), fate))
	}
	return notices
}

// Describe names a store with its size, as in "database main of shop (12.0 KiB)".
func Describe(k perigee.KeptStore) string {
	size := fmt.Sprintf("%d B", k.Bytes)
	for i, unit := range []string{"KiB", "MiB", "GiB"} {
		if scale := int64(1024) << (10 * i); k.Bytes >= scale {
			size = fmt.Sprintf("%.1f %s", float64(k.Bytes)/float64(scale), unit)
		}
	}
	if k.Location != "" {
		size = "in " + k.Location
	}
	return fmt.Sprintf("%s of %s (%s)", storeName{k.Kind, k.Bucket}, k.Function, size)
}

// storeName identifies a store within its function, by its KeptStore.Kind and its stored name.
type storeName struct{ kind, name string }

func (n storeName) String() string {
	database, hasTenants := perigee.TenantsOfNamespace(n.name)
	switch workflow, isWorkflow := perigee.WorkflowOfClass(n.name); {
	case n.kind == perigee.KindObjects && isWorkflow:
		return "Workflow " + workflow
	case n.kind == perigee.KindObjects && hasTenants:
		return "database " + database + "/*"
	case n.kind == perigee.KindObjects:
		return "object namespace " + n.name
	case n.name == Messages:
		return "the queue storage"
	}
	return manifest.ListedKind(n.kind).Noun + " " + n.name
}
