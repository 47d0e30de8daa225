package wrangler

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode"
)

// This file translates cf's worker.config.json to the keys of Wrangler. It drops nothing that it does not know, so that
// checkKeys can name it.

// cfKind says where a type of binding or trigger goes, and which of its fields have other names there.
type cfKind struct {
	list    string // a key, or a table and its key with a dot between them
	renamed map[string]string
}

var cfBindings = map[string]cfKind{
	"kv":                       {list: "kv_namespaces"},
	"d1":                       {"d1_databases", map[string]string{"id": "database_id", "name": "database_name"}},
	"r2":                       {"r2_buckets", map[string]string{"name": "bucket_name"}},
	"queue":                    {"queues.producers", map[string]string{"name": "queue"}},
	"worker":                   {"services", map[string]string{"worker": "service", "export_name": "entrypoint"}},
	"durable-object":           {"durable_objects.bindings", map[string]string{"binding": "name", "worker": "script_name", "export_name": "class_name"}},
	"hyperdrive":               {list: "hyperdrive"},
	"secrets-store-secret":     {list: "secrets_store_secrets"},
	"rate-limit":               {"ratelimits", map[string]string{"binding": "name", "namespace": "namespace_id"}},
	"analytics-engine-dataset": {"analytics_engine_datasets", map[string]string{"name": "dataset"}},
	"send-email":               {"send_email", map[string]string{"binding": "name"}},
	"workflow":                 {"workflows", map[string]string{"worker": "script_name", "export_name": "class_name"}},
	"worker-loader":            {list: "worker_loaders"},
}

func translateWorker(worker map[string]any) map[string]any {
	keys := map[string]any{}
	for key, value := range worker {
		switch key {
		case "env", "triggers", "exports", "manifest":
		case "domains":
			keys["routes"] = snakeCaseKeys(value)
		case "images": // without a binding, this only configures Cloudflare's proxy
			keys["images.url_transformations"] = value
		default:
			keys[snakeCase(key)] = snakeCaseKeys(value)
		}
	}

	bindings, _ := worker["env"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(bindings)) {
		b, _ := bindings[name].(map[string]any)
		translateBinding(keys, name, b)
	}

	triggers, _ := worker["triggers"].([]any)
	for _, entry := range triggers {
		t, _ := entry.(map[string]any)
		translateTrigger(keys, t)
	}

	exports, _ := worker["exports"].(map[string]any)
	for name, e := range exports {
		tableAt(keys, "exports")[name] = snakeCaseKeys(e)
	}
	return keys
}

func translateBinding(keys map[string]any, name string, b map[string]any) {
	switch kind, _ := b["type"].(string); kind {
	case "text", "json":
		tableAt(keys, "vars")[name] = b["value"]
	case "secret":
		appendTo(keys, "secrets.required", name)
	case "assets":
		tableAt(keys, "assets")["binding"] = name
	case "version-metadata":
		tableAt(keys, "version_metadata")["binding"] = name
	default:
		fields := map[string]any{"binding": name}
		maps.Copy(fields, b)
		k := cfBindings[kind]
		appendTo(keys, cmp.Or(k.list, strings.NewReplacer("-", "_", ".", "_").Replace(kind)), k.translate(fields))
	}
}

func translateTrigger(keys, t map[string]any) {
	switch kind, _ := t["type"].(string); kind {
	case "scheduled":
		appendTo(keys, "triggers.crons", t["schedule"])
	case "fetch":
		appendTo(keys, "routes", t["pattern"])
	case "queue":
		appendTo(keys, "queues.consumers", cfBindings["queue"].translate(t))
	case "email":
		appendTo(keys, "addresses", t["addresses"])
	case "connect":
		appendTo(keys, "connect", t)
	default:
		appendTo(keys, "triggers."+kind, t)
	}
}

// translate renames the fields of an entry. It keeps their values, which may hold the user's own keys.
func (k cfKind) translate(fields map[string]any) map[string]any {
	entry := map[string]any{}
	for field, value := range fields {
		if field = snakeCase(field); field != "type" && field != "dev" { // dev is for cf's local server
			entry[cmp.Or(k.renamed[field], field)] = value
		}
	}
	return entry
}

// tableAt returns the table under a key, and creates it if necessary.
func tableAt(keys map[string]any, key string) map[string]any {
	table, ok := keys[key].(map[string]any)
	if !ok {
		table = map[string]any{}
		keys[key] = table
	}
	return table
}

// appendTo adds a value to the list that is named as in cfKind.
func appendTo(keys map[string]any, name string, value any) {
	if table, key, isNested := strings.Cut(name, "."); isNested {
		keys, name = tableAt(keys, table), key
	}
	list, _ := keys[name].([]any)
	keys[name] = append(list, value)
}

// snakeCaseKeys copies a value, and converts the keys of its tables.
func snakeCaseKeys(value any) any {
	switch value := value.(type) {
	case []any:
		return slices.Clone(value)
	case map[string]any:
		converted := map[string]any{}
		for key, item := range value {
			converted[snakeCase(key)] = snakeCaseKeys(item)
		}
		return converted
	}
	return value
}

func snakeCase(name string) string {
	var b strings.Builder
	for _, r := range name {
		if unicode.IsUpper(r) {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return b.String()
}
