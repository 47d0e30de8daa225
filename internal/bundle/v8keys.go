package bundle

import (
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// checkRuntime checks the key runtime, and rejects the keys that V8 would ignore.
func (c *manifestChecker) checkRuntime(m *perigee.Manifest) {
	if m.Runtime != "" && m.Container != nil {
		c.addProblem("runtime", "this key does not apply to [container]: remove one of them")
		return
	}
	c.checkEmptyOrOneOf("runtime", m.Runtime, "wasm", "v8")
	if !m.RunsOnV8() {
		return
	}

	if !hasJavaScriptSource(m) {
		c.addProblem("runtime", "V8 runs only JavaScript and TypeScript with a fetch handler: remove the key, or use [container]")
	}
	for _, key := range keysRefusedOnV8(m) {
		c.refuseOnV8(key.name, key.advice)
	}
}

type refusedKey struct{ name, advice string }

func keysRefusedOnV8(m *perigee.Manifest) (keys []refusedKey) {
	if !slices.Contains([]string{"", isolationPerRequest, "single"}, m.Isolation) {
		keys = append(keys, refusedKey{"isolation", v8IsolationAdvice})
	}
	if m.Limits.Fuel != 0 {
		keys = append(keys, refusedKey{"limits.fuel", "use limits.cpu or limits.timeout"})
	}
	if len(m.WarmPaths()) > 0 {
		keys = append(keys, refusedKey{"warm", "remove it, because V8 starts from no snapshot"})
	}
	return keys
}

const v8IsolationAdvice = `remove it, because the requests on each node share one process, or use "single" for one process in the cluster`

// checkWrittenV8Keys rejects isolation = "request" in the table with this prefix. After decoding, it looks like an omitted key.
func (c *manifestChecker) checkWrittenV8Keys(top, table *perigee.Manifest, doc *strict.Doc, prefix string) {
	runsOnV8 := table.RunsOnV8() || (top.RunsOnV8() && !doc.Has(prefix+"runtime"))
	switch {
	case !runsOnV8:
	case doc.Has(prefix + "isolation"):
		if table.Isolation != "single" {
			c.refuseOnV8(prefix+"isolation", v8IsolationAdvice)
		}
	case doc.Has("isolation") && top.Isolation != "single" && !top.RunsOnV8():
		c.refuseOnV8("isolation", v8IsolationAdvice)
	}
}

func (c *manifestChecker) refuseOnV8(key, advice string) {
	c.addProblem(key, `this key does not apply to runtime = "v8": %s`, advice)
}

// V8Advice returns the edit that moves a function to V8. It returns "" if the function is on V8 already, or if V8 could not
// run it.
func V8Advice(m *perigee.Manifest) string {
	fits := hasJavaScriptSource(m) && !m.WasmOnly
	if !fits || m.RunsOnV8() {
		return ""
	}

	var replaced []string
	for _, key := range keysRefusedOnV8(m) {
		replaced = append(replaced, key.name)
	}
	if replaced != nil {
		return "replace " + strings.Join(replaced, " and ") + ` with runtime = "v8" in perigee.toml`
	}
	return `set runtime = "v8" in perigee.toml`
}

// MoveToV8 makes the edit that V8Advice describes.
func MoveToV8(m *perigee.Manifest) {
	m.Runtime = "v8"
	m.Limits.Fuel = 0
	m.Warm, m.WarmMore = "", nil
	if m.Isolation != "single" {
		m.Isolation = isolationPerRequest
	}
}

func hasJavaScriptSource(m *perigee.Manifest) bool {
	return m.Source != "" && !slices.Contains([]string{".py", ".go"}, path.Ext(m.Source))
}
