package source

import (
	"strings"
	"testing"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// hookSamples have the shape of the code that each hook looks for. The app builds in internal/test/apps has real packages.
var hookSamples = []struct {
	name, path, code string
	effect           string // text that only the adapted code has
	lookAlike        string // code of an app, which a build may put into the same file
}{
	{
		"Hono", "/node_modules/hono/dist/hono.js",
		`export class Hono { constructor(options) { this.router = options.router ?? new SmartRouter({ routers: [new RegExpRouter(), new TrieRouter()] }); } }`,
		"Router(() =>", `use(new Network({ routers: [new Edge(), new Core()] }));`,
	},
	{
		"Zod", "/node_modules/zod/v4/core/util.js",
		`export function allows() { if (_zod.jitless && navigator?.userAgent?.includes("Cloudflare")) { return false; } try { const F = Function; new F(""); return true; } catch {} }`,
		"true)", `use(() => { if (navigator?.userAgent?.includes("Cloudflare")) return false; try { return read(""); } catch {} });`,
	},
	{
		"SvelteKit", "/.svelte-kit/output/server/index.js",
		`function generate_nonce() { crypto.getRandomValues(array); return btoa(array); }
		const quoted = new Set(["self", "unsafe-eval"]); use(generate_nonce, quoted, "x-sveltekit-page", "%sveltekit.nonce%");`,
		"perigeeIsWarmUp", `function generate_nonce() { crypto.getRandomValues(token); return btoa(token); }`,
	},
	{
		"Qwik", "/server/entry.js", `attributes["q:manifest-hash"] = 1; attributes["q:instance"] = draw();`,
		"perigeeIsWarmUp", `row["faq:instance"] = draw();`,
	},
	{
		"NestJS", "/node_modules/@nestjs/core/helpers/context-id-factory.js",
		`function draw() { return { id: Math.random() }; }
		export class Factory { static create() { return draw(); } static getByRequest(r) { return r[keys.REQUEST_CONTEXT_ID]; } }`,
		"perigeeIsWarmUp", `function newOrder() { return { id: Math.random() }; }`,
	},
	{
		"Angular", "/server/main.mjs", `validate(request, Engine.ɵdisableAllowedHostsCheck);`,
		"perigeeIsWarmUp", `validate(request, settings.disableAllowedHostsCheck);`,
	},
	{
		"Nuxt", "/.output/server/index.mjs",
		`function useStorage() { return open("nitro/functions"); }
		export const saved = useStorage().setItem(key, entry).catch((error) => { console.error("[cache] Cache write error.", error); });`,
		"perigeeIsWarmUp", `storage().setItem(key, entry).catch((error) => { console.error("write error", error); });`,
	},
	{
		"TanStack's router", "/server/index.js", `use("__TSR_", entries.routerEntry.getRouter());`,
		"perigeeGetRouter(", `use(app.getRouter());`,
	},
	{
		"TanStack's router key", "/server/index.js",
		"use('__TSR_', e.routerEntry.getRouter(), function () { this.tempLocationKey = `${Math.round(Math.random() * 1e7)}`; });",
		"perigeeNeedsNoRouterKey(", "use(function () { this.key = `${Math.round(Math.random() * 1e7)}`; });",
	},
	{
		"TanStack's location key", "/server/index.js",
		`use(e.routerEntry.getRouter(), (state) => { const key = draw(); return { ...state, key, __TSR_key: key }; });`,
		"perigeeNeedsNoLocationKey(", `use(() => { const key = draw(); return { key }; });`,
	},
	{
		"bcryptjs", "/node_modules/bcryptjs/index.js",
		`export function _crypt(b, salt, rounds, callback, progress) { var data = C.slice(); if (rounds < 4) throw Error("Illegal number of rounds (4-31): " + rounds); return data; }`,
		"perigeeBcrypt(", `function play(board, players, rounds, done, progress) { var copy = board.slice(); if (rounds < 4) throw Error("Illegal number of rounds"); }`,
	},
	{
		"bcryptjs 2", "/node_modules/bcryptjs/dist/bcrypt.js",
		`function random(n) { use(self.msCrypto, "Illegal number of rounds (4-31)"); if (!fallback) throw Error("Neither WebCryptoAPI nor a crypto module is available. Use bcrypt.setRandomFallback"); return fallback(n); }
		try { random(1); } catch (e) {}
		export function _crypt(b, salt, rounds, callback, progress) { var data = C.slice(); if (rounds < 4) throw Error("Illegal number of rounds (4-31): " + rounds); return data; }`,
		"void 0", `function pick(n) { if (!source) throw Error("no source"); return source(n); } try { pick(1); } catch (e) {}`,
	},
	{
		"scrypt", "/node_modules/@noble/hashes/scrypt.js",
		`export function scrypt(password, salt, options) { const { blockSize32, blockMixCb } = init(password, salt, options); return blockMixCb(blockSize32); }`,
		"perigeeScrypt(", `function mix(left, right, options) { const { blockSize32 } = options; }`,
	},
	{
		"bson", "/node_modules/bson/lib/bson.mjs",
		`export class ObjectId { static resetState = () => { this.PROCESS_UNIQUE = null; }; static { this.resetState(); } }`,
		"perigeeRenewSeeds(", `class Game { static { this.resetState(); } }`,
	},
}

const builtFile = "/dist/index.js"

// prebuild returns code as a project's own build would write it.
func prebuild(t *testing.T, code string, minify bool) string {
	t.Helper()
	r := esbuild.Transform(code, esbuild.TransformOptions{
		Format:            esbuild.FormatESModule,
		MinifyWhitespace:  minify,
		MinifyIdentifiers: minify,
		MinifySyntax:      minify,
	})
	if len(r.Errors) > 0 {
		t.Fatal(formatMessages(r.Errors, esbuild.ErrorMessage))
	}
	return string(r.Code)
}

func adaptSample(file, code string) (adapted string, warnings []string) {
	p := &resolver{startupHooks: true}
	adapted = p.adaptLibraries(file, code, esbuild.LoaderJS)
	return adapted, p.hookMatches.warnings()
}

func TestHooksApplyOnceToSourceBundledAndMinifiedCode(t *testing.T) {
	for _, s := range hookSamples {
		for _, form := range [][2]string{{s.path, s.code}, {builtFile, prebuild(t, s.code, false)}, {builtFile, prebuild(t, s.code, true)}} {
			adapted, warnings := adaptSample(form[0], form[1])
			if strings.Count(adapted, s.effect) != 1 || warnings != nil {
				t.Errorf("%s in %s: got warnings %q and\n%s", s.name, form[0], warnings, adapted)
			}
			prebuild(t, adapted, false) // checks the syntax
		}
	}
}

func TestHooksLeaveLookAlikesAlone(t *testing.T) {
	for _, s := range hookSamples {
		library := prebuild(t, s.code, true)
		asString := "use('" + strings.TrimSpace(library) + "');"
		asTemplate := "use(html`" + strings.NewReplacer("`", "\\`", "${", "\\${").Replace(s.code) + "`);"

		for _, own := range []string{s.lookAlike, prebuild(t, s.lookAlike, true), asString, asTemplate} {
			adapted, _ := adaptSample(builtFile, "{"+own+"}\n"+library)
			if !strings.Contains(adapted, own) || !strings.Contains(adapted, s.effect) {
				t.Errorf("%s: want only the library changed, got\n%s", s.name, adapted)
			}
		}
	}
}

func TestWarningsApplyToSourceBundledAndMinifiedCode(t *testing.T) {
	const code = `
		use("No active router has been determined yet.", "RegExpRouter", "Illegal number of rounds (4-31): ");
		use(process.env.OPEN_NEXT_ORIGIN, Symbol.for("__cloudflare-context__"));
		use("memory should be at least 8*p bytes", "secret option required for sessions", { store: 1 });
		const clients = new Set();
		export default { fetch(request) {
			clients.add(new WebSocketPair()[1]);
			for (const client of clients) client.send("joined");
		} };`

	for _, text := range []string{code, prebuild(t, code, false), prebuild(t, code, true)} {
		p, err := Bundle(write(t, map[string]string{"app.js": text}), "app.js", Options{})
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"Hono matches none", "Next.js matches none", "build of bcryptjs", "Argon2", sessionsLostWarning, broadcastWarning} {
			if !strings.Contains(strings.Join(append(p.Notes, p.MemoryStores...), "\n"), want) {
				t.Errorf("no warning with %q for\n%s", want, text)
			}
		}
	}
}
