package source

import (
	"slices"
	"strings"
	"sync"
)

// library is a package or framework that has startup hooks.
type library struct {
	name   string
	marker string // text that identifies its code in a file that a hook's path selects; "" if the path is enough
}

var (
	honoLibrary      = library{"Hono", ""}
	zodLibrary       = library{"Zod", ""}
	svelteKitLibrary = library{"SvelteKit", ""}
	qwikLibrary      = library{"Qwik", "q:manifest-hash"}
	nestJSLibrary    = library{"NestJS", ""}
	angularLibrary   = library{"Angular", "ng-server-context"}
	nuxtLibrary      = library{"Nuxt", "[cache]"}
	tanStackLibrary  = library{"TanStack Start", "__TSR_"}
	nextJSLibrary    = library{"Next.js", ""}
)

// hookMatches records for each library of a program whether any of its hooks matched. esbuild loads files concurrently.
type hookMatches struct {
	mu      sync.Mutex
	matched map[string]bool
}

func (h *hookMatches) record(l library, text string, matched bool) {
	if !matched && !strings.Contains(text, l.marker) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.matched == nil {
		h.matched = map[string]bool{}
	}
	h.matched[l.name] = h.matched[l.name] || matched
}

// warnings names the libraries that matched none of their hooks. Call it after the build.
func (h *hookMatches) warnings() (warnings []string) {
	for name, matched := range h.matched {
		if !matched {
			warnings = append(warnings, "this version of "+name+" matches none of Perigee's startup hooks, so requests may be slower "+
				"and warm may have no effect: upgrade "+name+" or the perigee command, or set startup_hooks = false to turn all hooks off")
		}
	}
	slices.Sort(warnings)
	return warnings
}
