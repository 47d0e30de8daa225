package source

import (
	"bytes"
	"fmt"
	"regexp"
)

const (
	rateLimitLostWarning = "the rate limit is never reached"
	sessionsLostWarning  = "sessions are lost"
)

// inMemoryMiddleware lists middleware that keeps its data in memory unless an option selects an external store.
var inMemoryMiddleware = []struct{ name, option, effect string }{
	{"express-rate-limit", "store", rateLimitLostWarning},
	{"hono-rate-limiter", "store", rateLimitLostWarning},
	{"@fastify/rate-limit", "redis", rateLimitLostWarning},
	{"express-session", "store", sessionsLostWarning},
	{"@fastify/session", "store", sessionsLostWarning},
}

// memoryStoreWarnings names the bundled middleware for which the project's own code appears to set no store. Such
// middleware runs without errors but has no effect, because each request starts with fresh memory.
func memoryStoreWarnings(script []byte, shared bool) (warnings []string) {
	for _, m := range inMemoryMiddleware {
		if bytes.Contains(script, []byte("node_modules/"+m.name+"/")) && !setsOption(script, m.option) {
			problem := "memory is reset after each request, so " + m.effect
			if shared {
				problem = "each instance has its own memory, which is lost when the instance is discarded"
			}
			warnings = append(warnings, fmt.Sprintf("%s keeps its data in memory by default, and %s: set its %q option to use an external database", m.name, problem, m.option))
		}
	}
	return warnings
}

// setsOption reports whether an object literal outside the packages and the runtime has a property with the name.
func setsOption(script []byte, name string) bool {
	property := regexp.MustCompile(`[{,\n]\s*` + name + `\s*[:,}]`)
	for section := range bytes.SplitSeq(script, []byte("\n\n// ")) {
		file, _, _ := bytes.Cut(section, []byte("\n"))
		if !bytes.Contains(file, []byte("node_modules/")) && !bytes.HasPrefix(file, []byte("perigee:")) && property.Match(section) {
			return true
		}
	}
	return false
}
