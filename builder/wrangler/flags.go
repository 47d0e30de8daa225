package wrangler

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Behavior is a choice that a compatibility date makes, unless a flag does.
type Behavior struct{ since, enable, disable string }

// noDate is the date of a behavior that only its flag selects.
const noDate = "9999-12-31"

// The behaviors that Perigee applies.
var (
	JSONMessages          = Behavior{"2024-03-18", "queues_json_messages", ""}
	AssetNavigation       = Behavior{"2025-04-01", "assets_navigation_prefers_asset_serving", "assets_navigation_has_no_effect"}
	DeleteAllDeletesAlarm = Behavior{"2026-02-24", "delete_all_deletes_alarm", "delete_all_preserves_alarm"}
	BlobMessages          = Behavior{"2026-03-17", "websocket_standard_binary_type", "no_websocket_standard_binary_type"}
	RequestSignal         = Behavior{"2026-11-17", "enable_request_signal", "disable_request_signal"}
	SignalPassthrough     = Behavior{noDate, "request_signal_passthrough", "no_request_signal_passthrough"}

	// Temporal is the global of that name, which only V8 has.
	Temporal = Behavior{"2026-12-01", "temporal", "no_temporal"}

	appliedBehaviors = []Behavior{JSONMessages, AssetNavigation, DeleteAllDeletesAlarm, BlobMessages, RequestSignal, SignalPassthrough}
)

// Has reports whether the configuration selects a behavior.
func (c *Config) Has(b Behavior) bool {
	return slices.Contains(c.CompatibilityFlags, b.enable) || (c.CompatibilityDate >= b.since && !slices.Contains(c.CompatibilityFlags, b.disable))
}

// EnabledFlags returns the listed flags that are not ignored, and the applied ones that the date implies. The map is never empty.
func (c *Config) EnabledFlags(ignore []string) map[string]bool {
	flags := map[string]bool{}
	for _, flag := range c.CompatibilityFlags {
		flags[flag] = !slices.Contains(ignore, flag)
	}
	for _, b := range appliedBehaviors {
		flags[b.enable] = c.Has(b)
	}
	return flags
}

// HasUnlessIgnored is Has for a project whose wrangler.ignore may list the behavior's flag.
func (c *Config) HasUnlessIgnored(b Behavior, ignore []string) bool {
	return c.Has(b) && !slices.Contains(ignore, b.enable)
}

var harmlessFlags = slices.Concat(
	// Perigee always behaves as these ask.
	strings.Fields(`nodejs_compat_populate_process_env enable_nodejs_process_v2 enable_ctx_exports allow_importable_env rpc js_rpc
workflows_preserve_non_retryable_error_message
enhanced_error_serialization rpc_params_dup_stubs fetcher_no_get_put_delete unique_ctx_per_invocation durable_object_alarms
durable_object_fetch_requires_full_url streams_enable_constructors transformstream_enable_standard_constructor
formdata_parser_supports_files url_standard fetch_standard_url response_redirect_url_standard fetch_refuses_unknown_protocols
fetch_iterable_type_support http_headers_getsetcookie strip_authorization_on_cross_origin_redirect allow_custom_ports
cache_option_enabled cache_no_cache_enabled cache_reload_enabled global_navigator expose_global_message_channel
export_commonjs_default tcp_sockets_support queue_consumer_wait_for_wait_until`),
	// These remove an API, which a program that works on Cloudflare then does not use.
	strings.Fields(`disable_ctx_exports disable_nodejs_process_v2 no_global_importscripts no_expose_global_message_channel disable_weak_ref no_temporal`),
	// These only concern Cloudflare's network, or the encoding on the wire.
	strings.Fields(`global_fetch_strictly_public minimal_subrequests no_minimal_subrequests no_cots_on_external_fetch no_cf_botmanagement_default
request_cf_overrides_cache_rules cache_api_request_cf_overrides_cache_rules cache_api_compat_flags web_socket_compression no_web_socket_compression`),
)

// nodeFlagPattern matches the flags that switch modules of Node.js. Those that Perigee has are always available, and the others
// fail with their name.
var nodeFlagPattern = regexp.MustCompile(`^((no_)?nodejs_(compat|compat_v2|als|zlib)|(enable|disable)_nodejs_\w+_modules?)$`)

// flagEffects describes what a program notices without a flag.
var flagEffects = map[string]string{
	"nodejs_compat_do_not_populate_process_env": "process.env has all variables and secrets",
	"disallow_importable_env":                   "every module can import env",
	"legacy_error_serialization":                "exceptions of RPC methods keep their properties",
	"no_queues_json_messages":                   "compatibility_date alone selects the default format of messages",
}

// checkFlags warns about each compatibility flag that is neither applied nor harmless, including those newer than this package.
func (c *Config) checkFlags(ignore []string) {
	for _, flag := range c.CompatibilityFlags {
		isApplied := slices.ContainsFunc(appliedBehaviors, func(b Behavior) bool { return flag == b.enable || flag == b.disable })
		if isApplied || slices.Contains(harmlessFlags, flag) || nodeFlagPattern.MatchString(flag) || slices.Contains(ignore, flag) {
			continue
		}
		c.Warnings = append(c.Warnings, c.flagWarning(flag))
	}
}

// TakeWorkerdFlags returns the flags for a program that runs on workerd, and withdraws the warnings about those that it applies.
func (c *Config) TakeWorkerdFlags(ignore []string) (flags []string) {
	for _, flag := range c.CompatibilityFlags {
		if slices.Contains(ignore, flag) {
			continue
		}
		flags = append(flags, flag)

		// The other effects come from the bindings, which are the same on both engines.
		if flagEffects[flag] == "" {
			c.Warnings = slices.DeleteFunc(c.Warnings, func(warning string) bool { return warning == c.flagWarning(flag) })
		}
	}
	return flags
}

func (c *Config) flagWarning(flag string) string {
	return fmt.Sprintf("%s: the compatibility flag %s is ignored, and %s: if the app works without it, add %[2]q to wrangler.ignore in perigee.toml",
		c.File, flag, cmp.Or(flagEffects[flag], "the app may behave differently than on Cloudflare"))
}
