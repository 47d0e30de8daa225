package wrangler

import (
	"cmp"
	"maps"
	"slices"
)

// Jurisdiction restricts where the data behind a binding may be stored.
type Jurisdiction struct {
	Key     string // such as d1_databases
	Binding string // or the name of a queue or a class, if the entry has no binding
	Name    string // such as eu
}

// findJurisdictions looks at every kind of store, including those for which Wrangler has no such key yet.
func findJurisdictions(keys map[string]any) (found []Jurisdiction) {
	var visit func(key, parent string, value any)
	visit = func(key, parent string, value any) {
		switch value := value.(type) {
		case []any:
			for _, item := range value {
				visit(key, parent, item)
			}

		case map[string]any:
			if name, _ := value["jurisdiction"].(string); name != "" && name != "default" && value["type"] != workflowExport {
				queue, _ := value["queue"].(string)
				found = append(found, Jurisdiction{Key: key, Binding: cmp.Or(bindingName(value), queue, parent), Name: name})
			}
			for _, field := range slices.Sorted(maps.Keys(value)) {
				visit(key, field, value[field])
			}
		}
	}

	for _, key := range []string{"kv_namespaces", "d1_databases", "r2_buckets", "queues", "durable_objects", "exports"} {
		visit(key, key, keys[key])
	}
	return found
}
