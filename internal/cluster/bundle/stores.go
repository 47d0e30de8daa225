package bundle

import (
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/storename"
)

// checkStoredNames checks stored_as in the tables of one kind. Commands accept both names of a store, so no two stores may
// have any name in common.
func checkStoredNames[S storename.Store](c *manifestChecker, kind string, stores map[string]S) {
	used := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(stores)) {
		key, stored := kind+"."+name+".stored_as", storename.Of(stores, name)
		_, declared := stores[stored]
		switch err := perigee.CheckLabel(stored); {
		case stored == name:
		case err != nil:
			c.addProblem(key, "%v", err)
		case declared || used[stored]:
			c.addProblem(key, "another table under [%s] uses the name %s too: remove that table, or give it another name", kind, quote(stored))
		}
		used[stored] = true
	}
}
