package source

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// Compatibility selects the behaviour of workerd, as the keys of a Wrangler configuration do.
type Compatibility struct {
	Date  string // "" = defaultCompatibilityDate
	Flags []string

	LimitsTimers bool // see engine.V8Settings
}

// defaultCompatibilityDate must not change, or a redeploy would change the behaviour of a project without a date.
const defaultCompatibilityDate = "2026-04-01"

// requiredFlags maps the flags that the bindings rely on to their opposites.
var requiredFlags = map[string]string{
	"allow_importable_env":                    "disallow_importable_env",
	"handle_cross_request_promise_resolution": "no_handle_cross_request_promise_resolution",
	"nodejs_compat":                           "no_nodejs_compat",
	"nodejs_compat_v2":                        "no_nodejs_compat_v2",
	"streams_enable_constructors":             "streams_disable_constructors",
}

// laterNodeModules are missing in workerd at earlier dates, for which Wrangler bundles substitutes.
var laterNodeModules = strings.Fields(`child_process_module cluster_module console_module dgram_module domain_module fs_module
	http_modules http2_module inspector_module os_module perf_hooks_module punycode_module readline_module repl_module sqlite_module
	trace_events_module tty_module v8_module vm_module wasi_module worker_threads_module process_v2`)

// settings returns the content of engine.V8SettingsFile.
func (c *Compatibility) settings(script []byte) ([]byte, error) {
	// Projects turn off nodejs_compat_v2 to avoid Wrangler's substitutes, of which this bundle has none.
	flags := slices.DeleteFunc(slices.Clone(c.Flags), func(flag string) bool { return flag == "no_nodejs_compat_v2" })

	for flag, opposite := range requiredFlags {
		if slices.Contains(flags, opposite) {
			return nil, fmt.Errorf(`the bindings of runtime = "v8" do not work with the compatibility flag %s: remove it, or add it to wrangler.ignore in perigee.toml`, opposite)
		}
		flags = append(flags, flag)
	}
	for _, module := range laterNodeModules {
		if !slices.Contains(flags, "disable_nodejs_"+module) {
			flags = append(flags, "enable_nodejs_"+module)
		}
	}

	slices.Sort(flags)
	return json.Marshal(engine.V8Settings{
		JoinsSockets:       true,
		CompatibilityDate:  cmp.Or(c.Date, defaultCompatibilityDate),
		CompatibilityFlags: slices.Compact(flags),
		UniqueIDs:          containsWord(programText(script), "newUniqueId"),
		LimitsTimers:       new(c.LimitsTimers),
	})
}
