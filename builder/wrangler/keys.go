package wrangler

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// unsupportedBindings maps the keys of bindings that Perigee lacks to their product names and, where one exists, an alternative.
var unsupportedBindings = map[string]struct{ product, alternative string }{
	"ai":                  {product: "Workers AI"},
	"vectorize":           {product: "Vectorize"},
	"site":                {"Workers Sites", "use assets"},
	"text_blobs":          {"text blobs", "import the file"},
	"data_blobs":          {"data blobs", "import the file"},
	"wasm_modules":        {product: "WebAssembly modules"},
	"browser":             {product: "Browser Rendering"},
	"containers":          {product: "Containers"},
	"dispatch_namespaces": {product: "Workers for Platforms"},
	"images":              {product: "Images"},
	"logfwdr":             {product: "log forwarding"},
	"mtls_certificates":   {product: "mTLS certificates"},
	"send_email":          {product: "Email Routing"},
	"unsafe":              {product: "unsafe bindings"},

	"agent_memory":         {product: "Agent Memory"},
	"ai_search":            {product: "AI Search"},
	"ai_search_namespaces": {product: "AI Search"},
	"analytics":            {product: "Analytics SQL"},
	"artifacts":            {product: "Artifacts"},
	"flagship":             {product: "Flagship"},
	"k2":                   {product: "K2 streams"},
	"media":                {product: "Media Transformations"},
	"oidc_tokens":          {product: "OIDC tokens"},
	"otlp":                 {product: "Cloudflare's OTLP endpoint"},
	"pipelines":            {product: "Pipelines"},
	"realtimekit":          {product: "RealtimeKit"},
	"stream":               {product: "Cloudflare Stream"},
	"unsafe_hello_world":   {product: "unsafe bindings"},
	"vpc_networks":         {product: "Workers VPC"},
	"vpc_services":         {product: "Workers VPC"},
	"worker_loaders":       {product: "Worker Loaders"},
}

// keysWithoutBindingField are the unsupportedBindings that the code can use although no field "binding" names them.
var keysWithoutBindingField = strings.Fields("site text_blobs data_blobs wasm_modules containers logfwdr send_email unsafe")

// workflowKeys are those of WorkflowSettings. The project refuses concurrency, unless it ignores the Workflow.
var workflowKeys = strict.Table{
	"name schedules concurrency": strict.Accepted,
	"limits":                     strict.Table{"steps": strict.Accepted},
	"default_retention":          strict.Table{"success_retention error_retention": strict.Accepted},
}

// knownKeys lists the keys other than unsupportedBindings, after an environment has been selected. A test compares
// both tables with Wrangler's schema.
var knownKeys = strict.Table{
	`name main compatibility_date compatibility_flags workers_dev route routes pages_build_output_dir define alias
	tsconfig keep_names vars`: strict.Accepted,

	// These only concern Cloudflare's tools or dashboard.
	`$schema account_id base_dir dev find_additional_modules keep_vars legacy_env minify no_bundle
	node_compat preserve_file_names preview_urls send_metrics upload_source_maps usage_model
	dependencies_instrumentation first_party_worker python_modules`: strict.Accepted,
	"access": strict.Table{"dev": strict.Accepted},

	jsxKeys: strict.Ignored("set the JSX options in tsconfig.json"),

	"assets": strict.Table{
		"directory binding html_handling not_found_handling run_worker_first base_path": strict.Accepted,
		"serve_directly experimental_serve_directly": strict.Choice(func(value any) strict.Rule {
			if value == true {
				return strict.Accepted
			}
			return strict.Rejected("is not supported, and the assets would bypass the Worker without it: use run_worker_first")
		}),
	},
	"build":                 strict.Table{"command cwd watch_dir": strict.Accepted, "upload": strict.Table{"format dir main": strict.Accepted}},
	"rules":                 strict.Table{"type globs fallthrough": strict.Accepted},
	"secrets":               strict.Table{"required": strict.Accepted},
	"secrets_store_secrets": strict.Table{"binding store_id secret_name": strict.Accepted},
	"kv_namespaces":         strict.Table{"binding id preview_id jurisdiction remote": strict.Accepted},
	"d1_databases":          strict.Table{"binding database_name database_id jurisdiction preview_database_id migrations_dir migrations_pattern migrations_table database_internal_env remote": strict.Accepted},
	"r2_buckets":            strict.Table{"binding bucket_name preview_bucket_name jurisdiction remote local_dev": strict.Accepted},
	"hyperdrive":            strict.Table{"binding id localConnectionString remote": strict.Accepted},
	"services":              strict.Table{"binding service environment entrypoint props remote": strict.Accepted},
	"version_metadata":      strict.Table{"binding": strict.Accepted},
	"triggers":              strict.Table{"crons": strict.Accepted, "events": strict.Ignored("Perigee has none of the products that send them")},
	"ratelimits": strict.Table{
		"name namespace_id": strict.Accepted,
		"simple":            strict.Table{"limit period": strict.Accepted},
		"scope":             strict.Ignored("each node counts separately, so count in a database if the limit must be global"),
	},
	"durable_objects": strict.Table{
		"bindings":             strict.Table{"name class_name script_name environment": strict.Accepted},
		"code_update_strategy": strict.Ignored("a deploy restarts the objects, and keeps their data"),
	},
	"workflows": workflowKeys.With(strict.Table{"binding class_name script_name jurisdiction remote": strict.Accepted}),
	"exports": strict.Table{"*": workflowKeys.With(strict.Table{
		"type": strict.Choice(func(value any) strict.Rule {
			if value == objectExport || value == workflowExport || value == "worker" {
				return strict.Accepted
			}
			return strict.Ignored("Perigee knows only the types durable-object, workflow and worker")
		}),
		"state storage renamed_to jurisdiction": strict.Accepted,
		"cache":                                 ignoredCache,

		// A transfer and the key containers are refused.
		"transferred_to transfer_from container": strict.Accepted,
	})},
	"migrations": strict.Table{
		"tag new_classes new_sqlite_classes deleted_classes": strict.Accepted,
		"renamed_classes":     strict.Table{"from to": strict.Accepted},
		"transferred_classes": strict.Rejected("is not supported, because objects cannot move between functions: bind the class in its original Worker with script_name, or list it in new_sqlite_classes to start empty"),
	},
	"queues": strict.Table{
		"producers": strict.Table{"binding queue delivery_delay remote": strict.Accepted},
		"consumers": strict.Table{"queue type max_batch_size max_batch_timeout max_retries max_concurrency retry_delay dead_letter_queue visibility_timeout_ms": strict.Accepted},
	},

	"analytics_engine_datasets": strict.Table{"binding dataset remote": strict.Accepted},

	"federated_credentials": strict.Ignored("give the Worker its credentials as secrets"),

	"email addresses":   strict.Ignored("Perigee receives mail through wrangler.email_secret in perigee.toml (docs/write/mail.md)"),
	"placement":         strict.Ignored("use [placement] in perigee.toml"),
	"cache":             ignoredCache,
	"cloudchamber":      strict.Ignored("deploy a container as a function of its own (docs/write/containers.md)"),
	"connect":           strict.Ignored("clients reach a function only through HTTP and WebSockets, so connect() is never called"),
	"compliance_region": strict.Ignored("use placement.residency in perigee.toml"),
	"limits":            strict.Table{"cpu_ms": strict.Accepted, "subrequests": strict.Ignored("Perigee does not count them")},
	"tail_consumers streaming_tail_consumers": strict.Ignored("use `perigee logs`"),

	// Most of these keys concern Cloudflare's dashboard, but a destination would wait for data that never arrives.
	"observability": strict.Table{
		"logs":   strict.Table{"destinations": ignoredLogExport, "*": strict.Accepted},
		"traces": strict.Table{"destinations": strict.Ignored("the nodes export traces: see `perigee help traces`"), "*": strict.Accepted},
		"*":      strict.Accepted,
	},
	"logpush": strict.Choice(func(value any) strict.Rule {
		if value == true {
			return ignoredLogExport
		}
		return strict.Accepted
	}),
}

const (
	ignoredLogExport strict.Ignored = "collect the nodes' logs instead: see `perigee help log-shipping`"
	ignoredCache     strict.Ignored = "use [cache] in perigee.toml"
)

// jsxKeys must be the same entry in knownKeys and generatedKeys, so that one replaces the other.
const jsxKeys = "jsx_factory jsx_fragment"

// generatedKeys are the internal keys and defaults that a build writes into its copy of the configuration.
var generatedKeys = strict.Table{
	"configPath userConfigPath topLevelName definedEnvironments targetEnvironment": strict.Accepted,
	jsxKeys: strict.Accepted,
}

// isInheritedKey reports whether an environment inherits a top-level key.
func isInheritedKey(key string) bool {
	return slices.Contains(strings.Fields(`name main compatibility_date compatibility_flags workers_dev route routes
		assets pages_build_output_dir build alias rules tsconfig keep_names triggers limits placement compliance_region site
		text_blobs data_blobs wasm_modules migrations exports previews addresses cache observability logpush`), key)
}

// checkKeys rejects unsupported bindings, including kinds that are newer than this package, and warns about other
// unknown keys at any depth.
func (c *Config) checkKeys(keys map[string]any, ignore []string, generated bool) error {
	rules := knownKeys
	if generated {
		rules = rules.With(generatedKeys)
	}
	var errs []error
	settings := maps.Clone(keys) // without the unsupported bindings
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if _, listed := rules.Lookup(key); listed || strict.IsEmpty(keys[key]) {
			continue
		}
		kind, known := unsupportedBindings[key]
		names := collectFieldValues(keys[key], "binding")
		if len(names) == 0 && slices.Contains(keysWithoutBindingField, key) {
			if names = collectFieldValues(keys[key], "name"); len(names) == 0 {
				names = []string{key}
			}
		}
		if known && len(names) == 0 {
			delete(settings, key)
			c.Warnings = append(c.Warnings, fmt.Sprintf("%s: %s is ignored, because Perigee does not support %s", c.File, key, kind.product))
		}
		for _, name := range names {
			delete(settings, key)
			switch {
			case slices.Contains(ignore, name):
			case generated && key == "images":
				c.UnsupportedBindings = append(c.UnsupportedBindings, name)
				c.Warnings = append(c.Warnings, fmt.Sprintf("%s: the build added the binding %s, but Perigee does not support Images: transforming an image at run time will throw", c.File, name))
			default:
				errs = append(errs, fmt.Errorf("%s: %s: the binding %s needs %s, which Perigee does not support: %s, or add %[3]q to wrangler.ignore in perigee.toml if the app can run without it",
					c.File, key, name, cmp.Or(kind.product, key), remedy(key, name)))
			}
		}
	}
	warnings, err := strict.CheckKeys(c.File, settings, rules)
	c.Warnings = append(c.Warnings, warnings...)
	return errors.Join(append(errs, err)...)
}

// exampleModules has the examples that supply a kind of binding. No suggested file is named like a popular package,
// which it would hide in a project whose tsconfig.json sets baseUrl.
var exampleModules = map[string]string{"ai": "examples/ai/ai-binding.ts", "send_email": "examples/mail/smtp.ts"}

// remedy tells the author what to do about an unsupported binding.
func remedy(key, name string) string {
	if example := exampleModules[key]; example != "" {
		return "copy " + example + " from Perigee's source and " + SupplyAdvice(name, path.Base(example))
	}

	alternative := cmp.Or(unsupportedBindings[key].alternative, "remove it")
	isOnEnv := name != key && key != "containers"
	if !isOnEnv {
		return alternative
	}
	return alternative + ", " + SupplyAdvice(name, strings.ToLower(name)+"-binding.ts")
}

// SupplyAdvice shows the line that makes a file of the project a binding.
func SupplyAdvice(name, file string) string {
	return fmt.Sprintf("supply the binding with wrangler.bindings.%s = %q in perigee.toml", name, "./"+file)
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
