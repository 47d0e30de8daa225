package wrangler

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// unsupportedBindings maps the keys of bindings that Perigee lacks to their product names and, where one exists, an alternative.
var unsupportedBindings = map[string]struct{ product, alternative string }{
	"d1_databases":              {"D1", "use KV or an external database"},
	"durable_objects":           {"Durable Objects", "use a bucket with conditional writes"},
	"r2_buckets":                {"R2", "use R2's S3 API"},
	"ai":                        {"Workers AI", "use the Workers AI REST API"},
	"vectorize":                 {"Vectorize", "use Vectorize's REST API"},
	"workflows":                 {"Workflows", "use a queue"},
	"ratelimits":                {"Rate Limiting", "use [limits.rate]"},
	"site":                      {"Workers Sites", "use assets"},
	"text_blobs":                {"text blobs", "import the file"},
	"data_blobs":                {"data blobs", "import the file"},
	"wasm_modules":              {product: "WebAssembly modules"},
	"analytics_engine_datasets": {product: "Analytics Engine"},
	"browser":                   {product: "Browser Rendering"},
	"containers":                {product: "Containers"},
	"dispatch_namespaces":       {product: "Workers for Platforms"},
	"images":                    {product: "Images"},
	"logfwdr":                   {product: "log forwarding"},
	"mtls_certificates":         {product: "mTLS certificates"},
	"send_email":                {product: "Email Routing"},
	"unsafe":                    {product: "unsafe bindings"},
}

// silentlyIgnoredKeys lists keys that only concern Cloudflare's tools or dashboard. They are accepted without a warning.
var silentlyIgnoredKeys = strings.Fields(`$schema account_id base_dir dev find_additional_modules keep_vars legacy_env logpush
	migrations minify no_bundle node_compat observability preserve_file_names preview_urls previews send_metrics
	upload_source_maps usage_model`)

// ignoredKeyAdvice maps keys that are ignored with a warning to their counterparts in Perigee.
var ignoredKeyAdvice = map[string]string{
	"placement":                "use [placement] in perigee.toml",
	"compliance_region":        "use placement.residency in perigee.toml",
	"limits":                   "use [limits] in perigee.toml",
	"tail_consumers":           "use `perigee logs`",
	"streaming_tail_consumers": "use `perigee logs`",
}

// isInheritedKey reports whether an environment inherits a top-level key.
func isInheritedKey(key string) bool {
	return slices.Contains(strings.Fields(`name main compatibility_date compatibility_flags workers_dev route routes
		assets pages_build_output_dir build alias rules tsconfig keep_names triggers limits placement site
		text_blobs data_blobs wasm_modules`), key)
}

func isSupportedKey(key string) bool {
	return slices.ContainsFunc(reflect.VisibleFields(reflect.TypeFor[Config]()), func(f reflect.StructField) bool { return f.Tag.Get("json") == key })
}

// checkKeys rejects unsupported bindings, including kinds that are newer than this package, and warns about other
// unknown keys. A generated file contains internal keys of Wrangler, which need no warning.
func (c *Config) checkKeys(keys map[string]any, ignore []string, generated bool) error {
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if isSupportedKey(key) || slices.Contains(silentlyIgnoredKeys, key) || isEmpty(keys[key]) {
			continue
		}
		kind, known := unsupportedBindings[key]
		names := collectFieldValues(keys[key], "binding")
		if known && len(names) == 0 {
			if names = collectFieldValues(keys[key], "name"); len(names) == 0 {
				names = []string{key}
			}
		}
		for _, name := range names {
			switch {
			case slices.Contains(ignore, name):
			case generated && key == "images":
				c.UnsupportedBindings = append(c.UnsupportedBindings, name)
				c.Warnings = append(c.Warnings, fmt.Sprintf("%s: the build added the binding %s, but Perigee does not support Images: transforming an image at run time will throw", c.File, name))
			default:
				errs = append(errs, fmt.Errorf("%s: %s: the binding %s needs %s, which Perigee does not support: %s, or add %[3]q to wrangler.ignore in perigee.toml if the app can run without it",
					c.File, key, name, cmp.Or(kind.product, key), cmp.Or(kind.alternative, "remove it")))
			}
		}
		if len(names) == 0 && (ignoredKeyAdvice[key] != "" || !generated) {
			c.Warnings = append(c.Warnings, fmt.Sprintf("%s: %s is ignored: %s", c.File, key, cmp.Or(ignoredKeyAdvice[key], "docs/migrate.md lists the supported keys")))
		}
	}
	return errors.Join(errs...)
}

// isEmpty reports whether a value contains nothing but empty lists and objects.
func isEmpty(value any) bool {
	switch v := value.(type) {
	case map[string]any:
		return isEmpty(slices.Collect(maps.Values(v)))
	case []any:
		return !slices.ContainsFunc(v, func(item any) bool { return !isEmpty(item) })
	}
	return value == nil
}

// collectFieldValues recursively collects the string values of all fields with the given name.
func collectFieldValues(value any, field string) (found []string) {
	switch v := value.(type) {
	case map[string]any:
		if name, ok := v[field].(string); ok {
			return []string{name}
		}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			found = append(found, collectFieldValues(v[key], field)...)
		}
	case []any:
		for _, item := range v {
			found = append(found, collectFieldValues(item, field)...)
		}
	}
	return found
}
