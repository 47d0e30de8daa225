package wrangler

import (
	"maps"
	"slices"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// storeKeys are the lists of bindings to stores. On Cloudflare, a preview needs other IDs and names for them. Here it has
// its own stores anyway, and finds its migrations and a copy of production's data under production's names.
var storeKeys = []string{"kv_namespaces", "d1_databases", "r2_buckets", "producers"}

// hostingKeys concern only how Cloudflare runs and observes a preview.
var hostingKeys = []string{"observability", "logpush", "tail_consumers", "streaming_tail_consumers", "limits", "placement", "cache"}

// changesProgram reports whether the key previews sets anything that the Worker's code can see.
func changesProgram(previews map[string]any) bool {
	for key, value := range previews {
		if !slices.Contains(hostingKeys, key) && !strict.IsEmpty(value) {
			return true
		}
	}
	return false
}

// applyPreviews adds the settings and bindings under the key previews to those of the environment.
func (c *Config) applyPreviews(keys, previews map[string]any) {
	moveUnsafeRateLimits(previews)
	c.OwnVariables = c.OwnVariables || previews["vars"] != nil

	for key, value := range previews {
		if key == "vars" { // production's values must not reach a preview
			keys[key] = value
		} else if !strict.IsEmpty(value) {
			keys[key] = mergePreviewValue(key, keys[key], value)
		}
	}
}

func mergePreviewValue(key string, production, preview any) any {
	switch preview := preview.(type) {
	case map[string]any:
		table, _ := production.(map[string]any)
		merged := map[string]any{}
		maps.Copy(merged, table)
		for name, value := range preview {
			merged[name] = mergePreviewValue(name, merged[name], value)
		}
		return merged

	case []any:
		list, _ := production.([]any)
		if key == "consumers" && len(list) > 0 { // the producers keep their queues
			return list
		}
		if slices.Contains(storeKeys, key) {
			return mergeBindings(list, preview)
		}
		return mergeBindings(preview, list)
	}
	return preview
}

// mergeBindings returns the preferred entries, and the other bindings whose names those do not use.
func mergeBindings(preferred, others []any) []any {
	merged := slices.Clone(preferred)
	for _, entry := range others {
		name := bindingName(entry)
		if name != "" && !slices.ContainsFunc(preferred, func(p any) bool { return bindingName(p) == name }) {
			merged = append(merged, entry)
		}
	}
	return merged
}

// bindingName returns the name on env of an entry in a list of bindings, or "".
func bindingName(entry any) string {
	table, _ := entry.(map[string]any)
	if name, ok := table["binding"].(string); ok {
		return name
	}
	name, _ := table["name"].(string)
	return name
}
