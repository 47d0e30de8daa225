package source

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/pyproject"
)

// Most WebSocket servers keep their clients in memory and send to each in a loop. With an instance for each connection,
// such a server runs without errors, but no client hears another. These patterns look for a server and such a loop in the
// project's own code.
var (
	scriptBroadcastPattern = regexp.MustCompile(`(\bfor \(.* of .*\)|\.forEach\()(.*\n){0,4}.*\.send\(|\bio\.(emit|to|in)\(|\.broadcast\.`)

	pythonServerPattern    = regexp.MustCompile(`(?i)websocket|socketio`)
	pythonBroadcastPattern = regexp.MustCompile(`(?m)^\s*for (\w+, )?\w+ in .*:\n(.*\n){0,3}.*\.send(_text|_json|_bytes)?\(|\.send(_text|_json|_bytes)?\(.*\) for \w+ in |\bsio\.emit\(|InMemoryChannelLayer`)

	goServerPattern    = regexp.MustCompile(`\bwebsocket\.(Upgrader|Accept|Handler)\b|\bws\.UpgradeHTTP\(`)
	goBroadcastPattern = regexp.MustCompile(`\bfor .* := range [\w.]*(?i:clients|conns|connections|subscribers|peers|sockets|members|players)\b`)
)

const broadcastWarning = `the program seems to send to a list of its WebSockets, but each connection gets an instance of its own, so no client would hear another: set isolation = "server" in perigee.toml (docs/write/websockets.md)`

// mentionsServer looks for the words that add a server module to a bundle.
func mentionsServer(text []byte) bool {
	return containsWord(text, "WebSocketPair") || containsWord(text, "upgradeWebSocket") || containsWord(text, "258EAFA5")
}

func scriptBroadcastWarnings(script []byte) []string {
	if mentionsServer(programText(script)) && matchesOwnSection(script, scriptBroadcastPattern) {
		return []string{broadcastWarning}
	}
	return nil
}

// PythonBroadcastWarnings returns a warning if the files of a project look like a server that needs a single instance.
func PythonBroadcastWarnings(files map[string][]byte) []string {
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if IsPython(name) && !strings.HasPrefix(name, pyproject.LibDir+"/") {
			text = append(append(text, files[name]...), '\n')
		}
	}
	return warnIfBoth(text, pythonServerPattern, pythonBroadcastPattern)
}

// GoBroadcastWarnings is like PythonBroadcastWarnings, for the text of a Go module.
func GoBroadcastWarnings(text []byte) []string {
	return warnIfBoth(text, goServerPattern, goBroadcastPattern)
}

func warnIfBoth(text []byte, server, broadcast *regexp.Regexp) []string {
	if server.Match(text) && broadcast.Match(text) {
		return []string{broadcastWarning}
	}
	return nil
}
