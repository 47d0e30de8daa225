package source

import (
	"path/filepath"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// libraryHook adapts a file of a library or of a framework's build output. A hook must not be able to change a response.
// It may import and compile, but it calls no handler and evaluates nothing lazy. It moves no lines, so stack traces stay correct.
//
// A build that bundles a library loses its paths, and a minifier its identifiers. A pattern for such copies relies on
// property names and strings, and has enough context to tell the library from the app's own code in the same file.
type libraryHook struct {
	library  *library
	applies  selector
	edits    []edit // if one does not match, as in an unknown version, the file is left alone
	appendix string
}

// selector says which files a hook tries.
type selector struct {
	path   string // those whose path contains this text, unless it is ""
	copies bool   // those that have the library's signature
	all    bool
}

func inFile(path string) selector       { return selector{path: path} }
func inFileOrCopy(path string) selector { return selector{path: path, copies: true} }

var (
	inCopy   = selector{copies: true}
	anywhere = selector{all: true}
)

const importNext = "import * as perigeeNext from 'perigee:js/libraries/next.ts';\n"

// importTanStack imports a function for a hook. Several hooks may apply to one file, so each needs its own local name.
func importTanStack(name, local string) string {
	return "import { " + name + " as " + local + " } from 'perigee:js/libraries/tanstack.ts';\n"
}

var libraryHooks = []libraryHook{
	{ // Compiles the routes of apps that use Hono's default router.
		honoLibrary, inFile("/node_modules/hono/dist/hono.js"),
		[]edit{replace(`new SmartRouter\(\{\s*routers: \[new RegExpRouter\(\), new TrieRouter\(\)\]\s*\}\)`, "perigeeRouter(() => $0)")},
		"import { precompiledRouter as perigeeRouter } from 'perigee:js/libraries/hono.ts';\n",
	},
	{ // Does the same for apps that load Hono with require.
		honoLibrary, inFile("/node_modules/hono/dist/cjs/hono.js"),
		[]edit{replace(
			`new \w+\.SmartRouter\(\{\s*routers: \[new \w+\.RegExpRouter\(\), new \w+\.TrieRouter\(\)\]\s*\}\)`,
			"require('perigee:js/libraries/hono.ts').precompiledRouter(() => $0)",
		)},
		"",
	},
	{ // Does the same in a build, which may have put the routers into another chunk. The function checks what it is given.
		honoLibrary, anywhere,
		[]edit{mentions("routers:"), replace(
			`(this\.router\s*=[^;{}]{0,40}\.router\b[^;{}]{0,50}?(?:\?\?|:)\s*)(new [\w$.]+\(\{\s*routers:\s*\[\s*new [\w$.]+(?:\(\))?,\s*new [\w$.]+(?:\(\))?\s*\]\s*\}\))`,
			"${1}perigeeHonoRouter(() => $2)",
		)},
		"",
	},
	{ // Selects the parser that Zod uses on Workers. Its other parser would generate code in each request.
		zodLibrary, inFile("/node_modules/zod/v4/core/util.js"),
		[]edit{replace(`navigator\?\.userAgent\?\.includes\("Cloudflare"\)`, "true")},
		"",
	},
	{ // Does the same in a copy, where other code may also ask for the platform.
		zodLibrary, inCopy,
		[]edit{replace(
			`navigator\?\.userAgent\?\.includes\(.Cloudflare.\)(\)[\s{]*return\s*(?:false|!1)[\s;}]*try\s*\{[^{}]{0,40}\bFunction\b[^{}]{0,40}\(["'\x60]{2}\))`,
			"true$1",
		)},
		"",
	},
	{ // SvelteKit draws a nonce for the Content Security Policy of every page that it renders.
		svelteKitLibrary, inFile("/.svelte-kit/"),
		[]edit{replace(`(function generate_nonce\(\) \{\s*)(crypto\.getRandomValues\(\w+\);)`, "${1}if (!perigeeIsWarmUp()) $2")},
		"",
	},
	{ // In a copy, that function precedes the keywords of the policy.
		svelteKitLibrary, inCopy,
		[]edit{replace(
			`(function [\w$]+\(\)\s*\{\s*(?:return )?)(crypto\.getRandomValues\([\w$]+\))([^{}]{0,100}\}[^{}]{0,150}new Set\(\[\s*.self.,\s*.unsafe-eval)`,
			"${1}(perigeeIsWarmUp()||$2)$3",
		)},
		"",
	},
	{ // Qwik draws an ID for every page that it renders.
		qwikLibrary, inFileOrCopy("/server/"),
		[]edit{mentions("q:instance"), replace(`(["'\x60]q:instance["'\x60]\]\s*=\s*)([\w$]+\(\))`, `${1}perigeeIsWarmUp()?"warm-up":$2`)},
		"",
	},
	{ // NestJS draws an ID for every request that uses a request-scoped provider.
		nestJSLibrary, inFile("/node_modules/@nestjs/core/helpers/context-id-factory.js"),
		[]edit{replace(`(return \{ id: )(Math\.random\(\) \};)`, "${1}perigeeIsWarmUp() ? 0 : $2")},
		"",
	},
	{ // In a copy, that function precedes the class ContextIdFactory.
		nestJSLibrary, inCopy,
		[]edit{replace(
			`(return\s*\{\s*id:\s*)(Math\.random\(\)\s*\};?\s*\}[^{}]{0,150}\{(?:\s*static\s*\{[^{}]*\})?[^{}]{0,200}static create\(\)\s*\{[^{}]*\}[^{}]{0,300}static getByRequest\()`,
			"${1}perigeeIsWarmUp() ? 0 : $2",
		)},
		"",
	},
	{ // Angular rejects every host that the app has not listed, including that of a warm-up request.
		angularLibrary, inFileOrCopy("/server/"),
		[]edit{mentions("disableAllowedHostsCheck"), replace(`(\.(?:ɵ|\\u0275)disableAllowedHostsCheck)([),;])`, "$1||perigeeIsWarmUp()$2")},
		"",
	},
	{ // Nuxt caches responses in memory. That of a warm-up request would never be replaced, because requests keep no changes.
		nuxtLibrary, inFileOrCopy("/.output/server/"),
		[]edit{mentions("[cache] Cache write error"), replace(
			`([^\w$.])([\w$]+\(\)\.setItem\([^()]*\))(\.catch\(\(?[\w$]+\)?\s*=>\s*\{\s*console\.error\(.\[cache\] Cache write error)`,
			"${1}(perigeeIsWarmUp()?Promise.resolve():$2)$3",
		)},
		"",
	},
	{ // TanStack Start asks the app for a router in every request.
		tanStackLibrary, inFileOrCopy("/server/"),
		[]edit{mentions(".routerEntry.getRouter()"), replace(`([^\w$.])([\w$]+\.routerEntry\.getRouter\(\))`, "${1} perigeeGetRouter(() => $2)")},
		importTanStack("getRouter", "perigeeGetRouter"),
	},
	{ // That router draws a key.
		tanStackLibrary, inFileOrCopy("/server/"),
		[]edit{replace(`(this\.tempLocationKey\s*=\s*\x60\$\{)(Math\.round\(Math\.random\(\))`, "${1}perigeeNeedsNoRouterKey()?0:$2")},
		importTanStack("needsNoKey", "perigeeNeedsNoRouterKey"),
	},
	{ // So does its history, for the location of the request.
		tanStackLibrary, inFileOrCopy("/server/"),
		[]edit{mentions("__TSR_key"), replace(`(=\s*)([\w$]+\(\);[^;]{0,100}\b__TSR_key:\s*[\w$]+\s*\})`, `${1}perigeeNeedsNoLocationKey()?"warm-up":$2`)},
		importTanStack("needsNoKey", "perigeeNeedsNoLocationKey"),
	},
	{ // Imports the server and the pages of Next.js.
		nextJSLibrary, inFile("/.open-next/worker.js"),
		[]edit{replace(`return runWithCloudflareRequestContext\(request, env, ctx,`, "$0"), replace(`await import\("\./server-functions/default/handler\.mjs"\)`, "$0")},
		importNext + "perigeeNext.preloadNext(runWithCloudflareRequestContext, () => import('./server-functions/default/handler.mjs'));\n",
	},
	{ // Takes the origin from each request, and not from the first one only.
		nextJSLibrary, inFile("/.open-next/cloudflare/init.js"),
		[]edit{
			replace(`(function init\(request, env\) \{\s*if \(initialized\) \{\s*return);`, "$1 populateProcessEnv(new URL(request.url), { NEXTJS_ENV: env.NEXTJS_ENV });"),
			replace(`function populateProcessEnv\(url, env\)`, "$0"),
		},
		importNext + "perigeeNext.renewsOrigin.context = true;\n",
	},
	{ // Does the same for the middleware, which also gives each request an ID.
		nextJSLibrary, inFile("/.open-next/middleware/handler.mjs"),
		[]edit{
			replace(`(function initializeOnce\(\) \{\s*if \(initialized\)\s*return)(;\s*(cachedOrigins = JSON\.parse\(process\.env\.OPEN_NEXT_ORIGIN \?\? "\{\}"\));)`, "$1 void ($3)$2"),
			replace(`(const requestId = )(Math\.random\(\)\.toString\(36\);)`, "${1}perigeeNext.needsNoID() ? 'warm-up' : $2"),
		},
		importNext + "perigeeNext.renewsOrigin.middleware = true;\n",
	},
	{ // Each instance draws its own server ID.
		nextJSLibrary, inFile("/.open-next/server-functions/default/handler.mjs"),
		[]edit{replace(`globalThis\.serverId=generateUniqueId\(\)`, "perigeeRenewSeeds(()=>{$0})"), replace(`,nextServer=new `, "$0")},
		importNext + "perigeeNext.setServer(nextServer);\n",
	},
	{ // Next.js takes the ID of each rendering from a pool of random bytes, which an ID of length 0 leaves empty.
		nextJSLibrary, inFile("/.open-next/server-functions/default/handler.mjs"),
		[]edit{replace(`(\("\./dist/compiled/nanoid/index\.cjs"\)\.nanoid)\(\)`, "$1(perigeeNeedsNoID()?0:void 0)")},
		"import { needsNoID as perigeeNeedsNoID } from 'perigee:js/libraries/next.ts';\n",
	},
}

// applyHooks returns the text of a module with those of the hooks that match it.
func applyHooks(hooks []libraryHook, file, text string, loader esbuild.Loader, matches *hookMatches) string {
	file = filepath.ToSlash(file)
	for _, hook := range hooks {
		isAtPath := hook.applies.path != "" && strings.Contains(file, hook.applies.path)
		isCopy := hook.library.signature.isIn(text)
		isSelected := isAtPath || (isCopy && hook.applies.copies) || hook.applies.all

		// A .cjs file could not contain the import statement of an appendix.
		canAppend := hook.appendix == "" || !strings.HasSuffix(file, ".cjs")

		matched := false
		if isSelected && canAppend {
			text, matched = applyEdits(text, loader, hook.edits...)
		}
		if matched {
			text += "\n" + hook.appendix
		}

		if matched || isCopy || (isAtPath && strings.Contains(text, hook.library.marker)) {
			matches.record(hook.library, matched)
		}
	}
	return text
}
