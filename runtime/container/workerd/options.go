package workerd

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// Command returns the arguments that serve a configuration. The process reads the result of Input from its standard input.
func (e *Executable) Command(configFile string) []string {
	args := []string{"serve", "--env-file", "/dev/stdin", configFile}
	if e.Layer != nil {
		return append([]string{sandboxPath}, args...)
	}

	if e.Inspect {
		args = append(args, "--inspector-addr", "127.0.0.1:0", "--control-fd", "3") // with a Unix socket, workerd does not finish its start
	}
	return append([]string{e.Path}, args...)
}

// inputEscapes hides the characters that workerd interprets between single quotes. In JSON they occur only in strings.
var inputEscapes = strings.NewReplacer("'", `\u0027`, "$", `\u0024`)

// Input defines one variable that holds a function's variables and secrets as JSON. A file would put them on the disk, and Linux
// limits a real environment variable to 128 KiB.
func Input(name string, env map[string]string) string {
	text := []byte("{}")
	if len(env) > 0 {
		text, _ = json.Marshal(env) // a map of strings always encodes
	}
	return name + "='" + inputEscapes.Replace(string(text)) + "'\n"
}

// NeedsNetwork reports whether a function may open TCP sockets. workerd cannot start TLS through a proxy, so it then connects by
// itself. Only in a sandbox can the node apply the outbound rules to those connections.
func NeedsNetwork(m *perigee.Manifest) bool {
	return manifest.AllowsTCP(m)
}

// HeapFlags keeps V8 from sizing its heap for the whole machine. A full heap ends the process with all of its requests, so its
// limit is above the size at which package process replaces the process gracefully. Most other flags would invalidate workerd's
// precompiled code. With a smaller young generation, the objects of concurrent pages would survive into the old one.
func HeapFlags(m *perigee.Manifest) []string {
	return []string{fmt.Sprintf("--max-old-space-size=%d", m.ProcessMemory()*3/4/perigee.MiB), "--max-semi-space-size=8"}
}
