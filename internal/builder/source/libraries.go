package source

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// libraryHook adapts a file of a library or of a framework's build output. A hook must not be able to change a response.
// It may import and compile, but it calls no handler and evaluates nothing lazy.
type libraryHook struct {
	library  library
	file     string // a part of the file's path
	edits    []edit // if one does not match, as in an unknown version, the file is left alone
	appendix string
}

// edit replaces all matches of a pattern. It moves no lines, so stack traces stay correct.
type edit struct {
	code        *regexp.Regexp
	replacement string
}

func replace(pattern, replacement string) edit { return edit{regexp.MustCompile(pattern), replacement} }

// mentions is an edit that changes nothing. Placed first, it spares other files the search for a slower pattern.
func mentions(text string) edit { return replace(regexp.QuoteMeta(text), "$0") }

const importNext = "import * as perigeeNext from 'perigee:js/libraries/next.ts';\n"

// importTanStack imports a function for a hook. Several hooks may apply to one file, so each needs its own local name.
func importTanStack(name, local string) string {
	return "import { " + name + " as " + local + " } from 'perigee:js/libraries/tanstack.ts';\n"
}

var libraryHooks = []libraryHook{
	{ // Compiles the routes of apps that use Hono's default router.
		honoLibrary, "/node_modules/hono/dist/hono.js",
		[]edit{replace(`new SmartRouter\(\{\s*routers: \[new RegExpRouter\(\), new TrieRouter\(\)\]\s*\}\)`, "perigeeRouter(() => $0)")},
		"import { precompiledRouter as perigeeRouter } from 'perigee:js/libraries/hono.ts';\n",
	},
	{ // Does the same for apps that load Hono with require.
		honoLibrary, "/node_modules/hono/dist/cjs/hono.js",
		[]edit{replace(
			`new \w+\.SmartRouter\(\{\s*routers: \[new \w+\.RegExpRouter\(\), new \w+\.TrieRouter\(\)\]\s*\}\)`,
			"require('perigee:js/libraries/hono.ts').precompiledRouter(() => $0)",
		)},
		"",
	},
	{ // Selects the parser that Zod uses on Workers. Its other parser would generate code in each request.
		zodLibrary, "/node_modules/zod/v4/core/util.js",
		[]edit{replace(`navigator\?\.userAgent\?\.includes\("Cloudflare"\)`, "true")},
		"",
	},
	{ // SvelteKit draws a nonce for the Content Security Policy of every page that it renders.
		svelteKitLibrary, "/.svelte-kit/",
		[]edit{replace(`(function generate_nonce\(\) \{\s*)(crypto\.getRandomValues\(\w+\);)`, "${1}if (!perigeeIsWarmUp()) $2")},
		"",
	},
	{ // Qwik draws an ID for every page that it renders.
		qwikLibrary, "/server/",
		[]edit{replace(`(q:instance["'\x60]\]\s*=\s*)([\w$]+\(\))`, `${1}perigeeIsWarmUp()?"warm-up":$2`)},
		"",
	},
	{ // NestJS draws an ID for every request that uses a request-scoped provider.
		nestJSLibrary, "/node_modules/@nestjs/core/helpers/context-id-factory.js",
		[]edit{replace(`(return \{ id: )(Math\.random\(\) \};)`, "${1}perigeeIsWarmUp() ? 0 : $2")},
		"",
	},
	{ // Angular rejects every host that the app has not listed, including that of a warm-up request.
		angularLibrary, "/server/",
		[]edit{mentions("disableAllowedHostsCheck"), replace(`(\.(?:ɵ|\\u0275)disableAllowedHostsCheck)\)`, "$1||perigeeIsWarmUp())")},
		"",
	},
	{ // Nuxt caches responses in memory. That of a warm-up request would never be replaced, because requests keep no changes.
		nuxtLibrary, "/.output/server/",
		[]edit{replace(
			`(useStorage[\w$]*\(\)\.setItem\([^()]*\))(\.catch\(\(?[\w$]+\)?\s*=>\s*\{\s*console\.error\(.\[cache\] Cache write error)`,
			"(perigeeIsWarmUp()?Promise.resolve():$1)$2",
		)},
		"",
	},
	{ // TanStack Start asks the app for a router in every request.
		tanStackLibrary, "/server/",
		[]edit{mentions(".routerEntry.getRouter()"), replace(`([^\w$.])([\w$]+\.routerEntry\.getRouter\(\))`, "${1} perigeeGetRouter(() => $2)")},
		importTanStack("getRouter", "perigeeGetRouter"),
	},
	{ // That router draws a key.
		tanStackLibrary, "/server/",
		[]edit{replace(`(this\.tempLocationKey\s*=\s*\x60\$\{)(Math\.round\(Math\.random\(\))`, "${1}perigeeNeedsNoRouterKey()?0:$2")},
		importTanStack("needsNoKey", "perigeeNeedsNoRouterKey"),
	},
	{ // So does its history, for the location of the request.
		tanStackLibrary, "/server/",
		[]edit{mentions("__TSR_key"), replace(`(=\s*)([\w$]+\(\);[^;]{0,100}\b__TSR_key:\s*[\w$]+\s*\})`, `${1}perigeeNeedsNoLocationKey()?"warm-up":$2`)},
		importTanStack("needsNoKey", "perigeeNeedsNoLocationKey"),
	},
	{ // Imports the server and the pages of Next.js.
		nextJSLibrary, "/.open-next/worker.js",
		[]edit{replace(`return runWithCloudflareRequestContext\(request, env, ctx,`, "$0"), replace(`await import\("\./server-functions/default/handler\.mjs"\)`, "$0")},
		importNext + "perigeeNext.preloadNext(runWithCloudflareRequestContext, () => import('./server-functions/default/handler.mjs'));\n",
	},
	{ // Takes the origin from each request, and not from the first one only.
		nextJSLibrary, "/.open-next/cloudflare/init.js",
		[]edit{
			replace(`(function init\(request, env\) \{\s*if \(initialized\) \{\s*return);`, "$1 populateProcessEnv(new URL(request.url), { NEXTJS_ENV: env.NEXTJS_ENV });"),
			replace(`function populateProcessEnv\(url, env\)`, "$0"),
		},
		importNext + "perigeeNext.renewsOrigin.context = true;\n",
	},
	{ // Does the same for the middleware, which also gives each request an ID.
		nextJSLibrary, "/.open-next/middleware/handler.mjs",
		[]edit{
			replace(`(function initializeOnce\(\) \{\s*if \(initialized\)\s*return)(;\s*(cachedOrigins = JSON\.parse\(process\.env\.OPEN_NEXT_ORIGIN \?\? "\{\}"\));)`, "$1 void ($3)$2"),
			replace(`(const requestId = )(Math\.random\(\)\.toString\(36\);)`, "${1}perigeeNext.needsNoID() ? 'warm-up' : $2"),
		},
		importNext + "perigeeNext.renewsOrigin.middleware = true;\n",
	},
	{ // Each instance draws its own server ID.
		nextJSLibrary, "/.open-next/server-functions/default/handler.mjs",
		[]edit{replace(`globalThis\.serverId=generateUniqueId\(\)`, "perigeeRenewSeeds(()=>{$0})"), replace(`,nextServer=new `, "$0")},
		importNext + "perigeeNext.setServer(nextServer);\n",
	},
	{ // Next.js takes the ID of each rendering from a pool of random bytes, which an ID of length 0 leaves empty.
		nextJSLibrary, "/.open-next/server-functions/default/handler.mjs",
		[]edit{replace(`(\("\./dist/compiled/nanoid/index\.cjs"\)\.nanoid)\(\)`, "$1(perigeeNeedsNoID()?0:void 0)")},
		"import { needsNoID as perigeeNeedsNoID } from 'perigee:js/libraries/next.ts';\n",
	},
}

// applyLibraryHooks returns the text of a module with the hooks for it.
func applyLibraryHooks(file, text string, matches *hookMatches) string {
	if file = filepath.ToSlash(file); strings.HasSuffix(file, ".cjs") {
		return text // It could not contain the import statement of an appendix.
	}
	for _, hook := range libraryHooks {
		if !strings.Contains(file, hook.file) {
			continue
		}
		matched := !slices.ContainsFunc(hook.edits, func(e edit) bool { return !e.code.MatchString(text) })
		matches.record(hook.library, text, matched)
		if !matched {
			continue
		}
		for _, e := range hook.edits {
			text = e.code.ReplaceAllString(text, e.replacement)
		}
		text += "\n" + hook.appendix
	}
	return text
}
