package source

import (
	"cmp"
	"slices"
	"strings"
	"sync"
)

// library is a package or framework that has hooks.
type library struct {
	name      string
	marker    string // text that identifies its code in a file that a hook's path selects; "" if the path is enough
	signature signature
	warning   string // applies if none of its hooks matches; "" = the warning about startup hooks
}

// signature identifies a library's code in any file. It lists strings and property names, which survive minification.
type signature []string

func (s signature) isIn(text string) bool {
	return !slices.ContainsFunc(s, func(part string) bool { return !strings.Contains(text, part) })
}

var (
	honoLibrary      = &library{name: "Hono", signature: signature{"No active router has been determined", "RegExpRouter"}}
	zodLibrary       = &library{name: "Zod", signature: signature{"Cloudflare", "_zod", "jitless", "userAgent"}}
	svelteKitLibrary = &library{name: "SvelteKit", signature: signature{"x-sveltekit-page", "%sveltekit.nonce%"}}
	qwikLibrary      = &library{name: "Qwik", marker: "q:manifest-hash", signature: signature{"q:manifest-hash", "q:instance"}}
	nestJSLibrary    = &library{name: "NestJS", signature: signature{"REQUEST_CONTEXT_ID", "static getByRequest("}}
	angularLibrary   = &library{name: "Angular", marker: "ng-server-context", signature: signature{"disableAllowedHostsCheck"}}
	nuxtLibrary      = &library{name: "Nuxt", marker: "[cache]", signature: signature{"[cache] Cache write error", "nitro/functions"}}
	tanStackLibrary  = &library{name: "TanStack Start", marker: "__TSR_", signature: signature{"__TSR_", ".routerEntry.getRouter()"}}

	// The hooks of Next.js need the separate files that OpenNext writes.
	nextJSLibrary = &library{
		name:      "Next.js",
		signature: signature{"OPEN_NEXT_ORIGIN", "__cloudflare-context__"},
		warning: "this build of Next.js matches none of Perigee's startup hooks, so requests are slower: " +
			"deploy .open-next/worker.js without bundling it again, upgrade the perigee command, or set startup_hooks = false",
	}
)

// hookMatches records for each library of a program whether any of its hooks matched. esbuild loads files concurrently.
type hookMatches struct {
	mu      sync.Mutex
	matched map[*library]bool
}

func (h *hookMatches) record(l *library, matched bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.matched == nil {
		h.matched = map[*library]bool{}
	}
	h.matched[l] = h.matched[l] || matched
}

// warnings names the libraries that matched none of their hooks. Call it after the build.
func (h *hookMatches) warnings() (warnings []string) {
	for l, matched := range h.matched {
		if !matched {
			warnings = append(warnings, cmp.Or(l.warning, "this version or build of "+l.name+" matches none of Perigee's startup hooks, so requests may be slower "+
				"and warm may have no effect: upgrade "+l.name+" or the perigee command, or set startup_hooks = false to turn all hooks off"))
		}
	}
	slices.Sort(warnings)
	return warnings
}
