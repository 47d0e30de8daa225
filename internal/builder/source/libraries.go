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

const (
	importNext     = "import * as perigeeNext from 'perigee:js/libraries/next.ts';\n"
	importIsWarmUp = "import { isWarmUp as perigeeIsWarmUp } from 'perigee:js/libraries/request-values.ts';\n"
)

var libraryHooks = []libraryHook{
	{ // Compiles the routes of apps that use Hono's default router.
		"/node_modules/hono/dist/hono.js",
		[]edit{replace(`new SmartRouter\(\{\s*routers: \[new RegExpRouter\(\), new TrieRouter\(\)\]\s*\}\)`, "perigeeRouter(() => $0)")},
		"import { precompiledRouter as perigeeRouter } from 'perigee:js/libraries/hono.ts';\n",
	},
	{ // Selects the parser that Zod uses on Workers. Its other parser would generate code in each request.
		"/node_modules/zod/v4/core/util.js",
		[]edit{replace(`navigator\?\.userAgent\?\.includes\("Cloudflare"\)`, "true")},
		"",
	},
	{ // SvelteKit draws a nonce for the Content Security Policy of every page that it renders.
		"/.svelte-kit/",
		[]edit{replace(`(function generate_nonce\(\) \{\s*)(crypto\.getRandomValues\(\w+\);)`, "${1}if (!perigeeIsWarmUp()) $2")},
		importIsWarmUp,
	},
	{ // Imports the server and the pages of Next.js.
		"/.open-next/worker.js",
		[]edit{replace(`return runWithCloudflareRequestContext\(request, env, ctx,`, "$0"), replace(`await import\("\./server-functions/default/handler\.mjs"\)`, "$0")},
		importNext + "perigeeNext.preloadNext(runWithCloudflareRequestContext, () => import('./server-functions/default/handler.mjs'));\n",
	},
	{ // Takes the origin from each request, and not from the first one only.
		"/.open-next/cloudflare/init.js",
		[]edit{
			replace(`(function init\(request, env\) \{\s*if \(initialized\) \{\s*return);`, "$1 populateProcessEnv(new URL(request.url), { NEXTJS_ENV: env.NEXTJS_ENV });"),
			replace(`function populateProcessEnv\(url, env\)`, "$0"),
		},
		importNext + "perigeeNext.renewsOrigin.context = true;\n",
	},
	{ // Does the same for the middleware, which also gives each request an ID.
		"/.open-next/middleware/handler.mjs",
		[]edit{
			replace(`(function initializeOnce\(\) \{\s*if \(initialized\)\s*return)(;\s*(cachedOrigins = JSON\.parse\(process\.env\.OPEN_NEXT_ORIGIN \?\? "\{\}"\));)`, "$1 void ($3)$2"),
			replace(`(const requestId = )(Math\.random\(\)\.toString\(36\);)`, "${1}perigeeNext.needsNoID() ? 'warm-up' : $2"),
		},
		importNext + "perigeeNext.renewsOrigin.middleware = true;\n",
	},
	{ // Each instance draws its own server ID.
		"/.open-next/server-functions/default/handler.mjs",
		[]edit{replace(`globalThis\.serverId=generateUniqueId\(\)`, "perigeeRenewSeeds(()=>{$0})"), replace(`,nextServer=new `, "$0")},
		importNext + "perigeeNext.setServer(nextServer);\n",
	},
	{ // Next.js takes the ID of each rendering from a pool of random bytes, which an ID of length 0 leaves empty.
		"/.open-next/server-functions/default/handler.mjs",
		[]edit{replace(`(\("\./dist/compiled/nanoid/index\.cjs"\)\.nanoid)\(\)`, "$1(perigeeNeedsNoID()?0:void 0)")},
		"import { needsNoID as perigeeNeedsNoID } from 'perigee:js/libraries/next.ts';\n",
	},
}

// applyLibraryHooks returns the text of a module with the hooks for it.
func applyLibraryHooks(file, text string) string {
	file = filepath.ToSlash(file)
	for _, hook := range libraryHooks {
		if !strings.Contains(file, hook.file) || slices.ContainsFunc(hook.edits, func(e edit) bool { return !e.code.MatchString(text) }) {
			continue
		}
		for _, e := range hook.edits {
			text = e.code.ReplaceAllString(text, e.replacement)
		}
		text += "\n" + hook.appendix
	}
	return text
}
