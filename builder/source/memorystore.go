package source

import (
	"fmt"
	"regexp"
	"strings"
)

const (
	rateLimitLostWarning = "the rate limit is never reached"
	sessionsLostWarning  = "sessions are lost"
)

// inMemoryMiddleware lists middleware that keeps its data in memory unless an option selects an external store.
var inMemoryMiddleware = []struct {
	name, option, effect string
	signature            signature
}{
	{"express-rate-limit", "store", rateLimitLostWarning, signature{"ERR_ERL_INVALID_IP_ADDRESS"}},
	{"hono-rate-limiter", "store", rateLimitLostWarning, signature{"requestStorePropertyName", "rateLimitStore"}},
	{"@fastify/rate-limit", "redis", rateLimitLostWarning, signature{"fastify.request.rateLimitRan"}},
	{"express-session", "store", sessionsLostWarning, signature{"secret option required for sessions"}},
	{"@fastify/session", "store", sessionsLostWarning, signature{"the secret must have length 32 or greater"}},
}

// memoryStoreWarnings names the bundled middleware for which the project's own code appears to set no store. Such
// middleware runs without errors but has no effect, because each request starts with fresh memory.
func (p *Program) memoryStoreWarnings(shared bool) (warnings []string) {
	script := p.Files[scriptName]
	text := string(programText(script))
	for _, m := range inMemoryMiddleware {
		remedy := fmt.Sprintf("set its %q option to use an external database", m.option)
		switch {
		case p.hasPackage(m.name):
			if setsOption(script, m.option) {
				continue
			}
		case m.signature.isIn(text):
			// A build mixes the app with the middleware, which has properties of this name itself.
			remedy += ", unless you have done so"
		default:
			continue
		}

		problem := "memory is reset after each request, so " + m.effect
		if shared {
			problem = "each instance has its own memory, which is lost when the instance is discarded"
		}
		warnings = append(warnings, fmt.Sprintf("%s keeps its data in memory by default, and %s: %s", m.name, problem, remedy))
	}
	return warnings
}

// hasPackage reports whether the script has code from a package's own files. The script's text cannot tell, because an
// earlier build leaves the paths of its modules there.
func (p *Program) hasPackage(name string) bool {
	for file, size := range p.moduleSizes {
		if size > 0 && strings.Contains(file, "node_modules/"+name+"/") {
			return true
		}
	}
	return false
}

// setsOption reports whether an object literal outside the packages and the runtime has a property with the name.
func setsOption(script []byte, name string) bool {
	return matchesOwnSection(script, regexp.MustCompile(`[{,\n]\s*`+name+`\s*[:,}]`))
}
