package project

import (
	"strings"
	"testing"
)

func TestDeployWarnsIfLibraryMatchesNoStartupHook(t *testing.T) {
	const nest = "node_modules/@nestjs/core/helpers/context-id-factory.js"
	const hono = "node_modules/hono/dist/cjs/hono.js"
	for name, tt := range map[string]struct{ file, text, manifest, want string }{
		"known version":      {nest, "export function id() { return { id: Math.random() }; }", "", ""},
		"unknown version":    {nest, "export const id = () => ({ id: Math.random() })", "", "NestJS"},
		"known CommonJS":     {hono, "exports.id = () => new a.SmartRouter({ routers: [new b.RegExpRouter(), new c.TrieRouter()] })", "", ""},
		"unknown CommonJS":   {hono, "exports.id = () => new a.TrieRouter()", "", "Hono"},
		"hooks off":          {nest, "export const id = 1", "startup_hooks = false", ""},
		"build output":       {"server/entry.js", "export const id = 'q:manifest-hash'", "", "Qwik"},
		"the app's own code": {"server/entry.js", "export const id = 1", "", ""},
	} {
		summary, _, err := describe(files{
			"perigee.toml": "name = 'a'\nsource = 'a.js'\n" + tt.manifest,
			"a.js":         "import { id } from './" + tt.file + "'; export default () => new Response(id)",
			tt.file:        tt.text,
		}.write(t))
		if warns := strings.Contains(summary, tt.want+" matches none"); err != nil || warns != (tt.want != "") {
			t.Errorf("%s: want a warning about %q, got error %v and\n%s", name, tt.want, err, summary)
		}
	}
}
