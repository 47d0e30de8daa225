package bundle

import (
	"path"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// checkRuntime checks the key runtime, and rejects the keys that V8 would ignore.
func (c *manifestChecker) checkRuntime(m *perigee.Manifest) {
	if m.Runtime != "" && m.Container != nil {
		c.addProblem("runtime", "this key does not apply to [container]: remove one of them")
		return
	}
	c.checkOneOf("runtime", m.Runtime, "wasm", "v8")
	if !m.RunsOnV8() {
		return
	}

	if !hasJavaScriptSource(m) {
		c.addProblem("runtime", "V8 runs only JavaScript and TypeScript with a fetch handler: remove the key, or use [container]")
	}
	if m.Isolation != "" && m.Isolation != isolationPerRequest {
		c.refuseOnV8("isolation", v8IsolationAdvice)
	}
	if m.Limits.Fuel != 0 {
		c.refuseOnV8("limits.fuel", "use limits.cpu or limits.timeout")
	}
	if len(m.WarmPaths()) > 0 {
		c.refuseOnV8("warm", "remove it, because V8 starts from no snapshot")
	}
}

const v8IsolationAdvice = "remove it, because the requests on each node share one process"

// checkWrittenV8Keys rejects isolation = "request" in the table with this prefix. After decoding, it looks like an omitted key.
func (c *manifestChecker) checkWrittenV8Keys(top, table *perigee.Manifest, doc *strict.Doc, prefix string) {
	runsOnV8 := table.RunsOnV8() || (top.RunsOnV8() && !doc.Has(prefix+"runtime"))
	switch {
	case !runsOnV8:
	case doc.Has(prefix + "isolation"):
		c.refuseOnV8(prefix+"isolation", v8IsolationAdvice)
	case doc.Has("isolation") && !top.RunsOnV8():
		c.refuseOnV8("isolation", v8IsolationAdvice)
	}
}

func (c *manifestChecker) refuseOnV8(key, advice string) {
	c.addProblem(key, `this key does not apply to runtime = "v8": %s`, advice)
}

// CouldMoveToV8 reports whether a function runs JavaScript in WebAssembly, and does not depend on being a single instance.
func CouldMoveToV8(m *perigee.Manifest) bool {
	return hasJavaScriptSource(m) && !m.RunsOnV8() && m.Isolation != "single"
}

func hasJavaScriptSource(m *perigee.Manifest) bool {
	return m.Source != "" && !slices.Contains([]string{".py", ".go"}, path.Ext(m.Source))
}
