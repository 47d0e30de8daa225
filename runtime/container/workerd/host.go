package workerd

import (
	"bytes"
	"cmp"
	"embed"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

//go:embed host/*.js
var hostFiles embed.FS

const (
	mainModule    = "main.js"
	scriptModule  = "source.js"
	extensionFile = "internals.js"

	// HostActor declares the actor of host/main.js, as fields of a Worker in workerd's configuration.
	HostActor = `durableObjectNamespaces = [(className = "Host", uniqueKey = "host", preventEviction = true)], durableObjectStorage = (inMemory = void)`

	// HostExtensions declares host/internals.js, as a field of workerd's configuration.
	HostExtensions = `extensions = [(modules = [(name = "perigee-host:internals", esModule = embed "` + extensionFile + `")])]`

	// defaultWorkTimeout limits the background work of a function without limits.timeout.
	defaultWorkTimeout = 30 * time.Second
)

// waitUntilImport matches the lines with which the runtime in a script (js/v8) imports workerd's waitUntil.
var waitUntilImport = regexp.MustCompile(`(import \{ waitUntil as keepAlive\w* \} from )"cloudflare:workers";`)

// stackFrame captures the module of a stack frame, which has a prefix at later compatibility dates.
var stackFrame = regexp.MustCompile(`^ +at (?:.*[ (])?(?:file:///bundle/)?([\w-]+\.js):\d+:\d+\)?$`)

// builtinNames maps the files that take the place of a module of workerd to its name.
var builtinNames = map[string]string{"node-timers.js": "node:timers", "node-timers-promises.js": "node:timers/promises"}

// Host is a function's script with the modules that run all of its requests in one context. These modules belong to the node,
// so they also apply to the bundles of earlier releases.
type Host struct {
	Files             map[string][]byte // by their names in the configuration's directory
	Modules, Bindings string            // the first elements of these lists of the Worker
}

// NewHost wraps a script. limitsTimers is the result of engine.LimitsTimers.
func NewHost(script []byte, m *perigee.Manifest, limitsTimers bool) Host {
	script = waitUntilImport.ReplaceAll(script, []byte(`$1"./wait-until.js";`))
	files := map[string][]byte{scriptModule: script}
	names := []string{mainModule, scriptModule} // workerd starts with the first

	entries, _ := hostFiles.ReadDir("host") // embedded files are always readable
	for _, entry := range entries {
		name := entry.Name()
		files[name], _ = hostFiles.ReadFile("host/" + name)
		if name != mainModule && name != extensionFile {
			names = append(names, name)
		}
	}

	var modules []string
	for _, name := range names {
		modules = append(modules, fmt.Sprintf("(name = %q, esModule = embed %q)", cmp.Or(builtinNames[name], name), name))
	}

	settings := fmt.Sprintf(`{"limitMs": %d, "usesTCP": %t, "mayUseTmp": %t, "limitsTimers": %t}`,
		WorkTimeout(m).Milliseconds(), NeedsNetwork(m), mayUseTmp(script), limitsTimers)
	return Host{
		Files:    files,
		Modules:  strings.Join(modules, ", "),
		Bindings: fmt.Sprintf(`(name = "PERIGEE_ACTORS", durableObjectNamespace = "Host"), (name = "PERIGEE_HOST", json = %q)`, settings),
	}
}

// mayUseTmp reports whether a bundled script imports node:fs and names the temporary directory.
func mayUseTmp(script []byte) bool {
	mentions := func(words ...string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return bytes.Contains(script, []byte(word)) })
	}
	return mentions("/tmp", "tmpdir") && mentions(`:fs"`, `:fs/promises"`, `"fs"`, `"fs/promises"`)
}

// HostFlags returns a script's compatibility flags, with the one that host/tcp.js needs at the earliest dates.
func HostFlags(flags []string, date string, m *perigee.Manifest) []string {
	const prefix = "workers_api_getters_setters_on_"
	hasChosen := slices.ContainsFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, prefix) })
	if hasChosen || date >= "2022-01-31" || !NeedsNetwork(m) {
		return flags
	}
	return append(slices.Clip(flags), prefix+"prototype")
}

// IsHostFrame reports whether a line of workerd's output is a stack frame of the modules around the script. Until positions are
// translated, all frames of the program itself name scriptModule.
func IsHostFrame(line []byte) bool {
	frame := stackFrame.FindSubmatch(line)
	if frame == nil {
		return false
	}
	_, err := fs.Stat(hostFiles, "host/"+string(frame[1]))
	return err == nil
}

// WorkTimeout returns how long a request's code may go on after its response, or after its client has left.
func WorkTimeout(m *perigee.Manifest) time.Duration {
	return cmp.Or(time.Duration(m.Limits.Timeout), defaultWorkTimeout)
}
