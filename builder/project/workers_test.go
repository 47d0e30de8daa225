package project

import (
	"strings"
	"testing"
)

func TestWorkerSettingsAreAppliedOrNamed(t *testing.T) {
	const (
		limit     = "name = 'TRIES'\nnamespace_id = '7'\nsimple = {limit = 2, period = 60}\n"
		noWarning = "\n[]\nfiles"
	)
	for _, c := range []struct{ wrangler, manifest, imports, want string }{
		{"[[ratelimits]]\n" + limit, "", "", `"steer":"off"`},
		{"[[ratelimits]]\n" + limit, "steer = 'prefer'", "", `"steer":"prefer"`},
		{"[[ratelimits]]\n" + limit, "", "", noWarning},
		{"[[unsafe.bindings]]\ntype = 'ratelimit'\n" + limit, "", "", "namespace=7&limit=2&period=60"},
		{"[[unsafe.bindings]]\ntype = 'other'\n" + limit, "", "", "TRIES needs unsafe bindings"},
		{"[[ratelimits]]\nname = 'TRIES'\nnamespace_id = 7", "", "", "invalid rate of 0 calls"},
		{"[[ratelimits]]\n" + limit, "wrangler.ignore = ['TRIES']", "", "the rate limit TRIES is off"},
		{"compatibility_flags = ['nodejs_compat', 'enable_nodejs_fs_module', 'url_standard', 'delete_all_deletes_alarm']", "", "", noWarning},
		{"compatibility_flags = ['enable_request_signal', 'request_signal_passthrough']", "", "", noWarning},
		{"compatibility_date = '2026-12-01'", "", "", noWarning},
		{"compatibility_flags = ['from_next_year']", "", "", "flag from_next_year is ignored"},
		{"compatibility_flags = ['from_next_year']", "wrangler.ignore = ['from_next_year']", "", noWarning},
		{"", "", "export { default as m } from './a.wasm';", "a.wasm cannot run"},
		{"", "", "export { default as m } from './a.wasm?module';", "a.wasm cannot run"},
		{"", "", "export { hash } from '@noble/hashes/argon2.js';", "Argon2 of @noble/hashes"},
	} {
		summary, script, err := describe(files{
			"wrangler.toml": "main = 'index.js'\n" + c.wrangler, "perigee.toml": c.manifest, "index.js": c.imports + worker,
			"a.wasm": "", "node_modules/@noble/hashes/argon2.js": "export function hash() {}",
		}.write(t))
		if err != nil {
			summary = err.Error()
		}
		if !strings.Contains(summary+script, c.want) {
			t.Errorf("%+v: got %s", c, summary)
		}
	}
}
