package wasihttp

import (
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/runtime/wasm/component"
)

// init adds WASI 0.3, most of whose functions are those of 0.2.
func init() {
	functionsByInterface[component.BuiltinModule] = slices.Concat(
		taskFunctions, subtaskFunctions, waitableSetFunctions,
		pipeFunctions("stream", "iii:i", streamReader, streamWriter),
		pipeFunctions("future", "ii:i", futureReader, futureWriter),
	)

	for _, unchanged := range []string{
		"wasi:cli/exit", "wasi:cli/terminal-input", "wasi:cli/terminal-output", "wasi:cli/terminal-stdin",
		"wasi:cli/terminal-stdout", "wasi:cli/terminal-stderr", "wasi:random/random", "wasi:random/insecure",
		"wasi:filesystem/preopens",
	} {
		functionsByInterface[unchanged+component.WASI3Suffix] = functionsByInterface[unchanged]
	}

	for iface, functions := range map[string][]hostFunction{
		"wasi:cli/environment":        inherit(environmentFunctions, "", "get-environment", "get-arguments", "get-initial-cwd"),
		"wasi:cli/stdin":              {{"read-via-stream", "i:", readStdin}},
		"wasi:cli/stdout":             {{"write-via-stream", "i:i", stdout.writeViaStream}},
		"wasi:cli/stderr":             {{"write-via-stream", "i:i", stderr.writeViaStream}},
		"wasi:clocks/monotonic-clock": wasi3MonotonicClockFunctions,
		"wasi:clocks/system-clock":    append(inherit(wallClockFunctions, "", "now"), inherit(monotonicClockFunctions, "", "get-resolution")...),
		"wasi:random/insecure-seed":   {{"get-insecure-seed", "i:", insecureSeed}},
		"wasi:filesystem/types":       wasi3FileFunctions(),
		"wasi:sockets/types":          wasi3SocketFunctions,
		"wasi:sockets/ip-name-lookup": asyncFunctions(hostFunction{"resolve-addresses", "iii:", resolveAddresses}),
		"wasi:http/types":             wasi3HTTPFunctions,
		"wasi:http/client":            concurrentFunction("send", "ii", sendRequest),
	} {
		functionsByInterface[iface+component.WASI3Suffix] = functions
	}
}

// inherit returns the functions of WASI 0.2 that 0.3 has under prefix and the given names. Since 0.2, getters have gained
// "get-", and requests and responses have lost "outgoing-".
func inherit(from []hostFunction, prefix string, names ...string) (functions []hostFunction) {
	for _, name := range names {
		candidates := []string{prefix + name, prefix + strings.TrimPrefix(name, "get-")}
		old := from[slices.IndexFunc(from, func(f hostFunction) bool {
			return slices.Contains(candidates, strings.Replace(f.name, "outgoing-", "", 1))
		})]

		functions = append(functions, hostFunction{prefix + name, old.sig, func(c *Call, p []uint64) {
			c.wasi3Layout = true
			old.run(c, p)
			c.wasi3Layout = false
		}})
	}
	return functions
}

// payloadOffset converts the offset of a result's payload in WASI 0.2 to that in the caller's version. The error codes
// of 0.3 can hold a string, which aligns them to 4 bytes.
func (c *Call) payloadOffset(at uint64) uint64 {
	if c.wasi3Layout {
		return max(at, 4)
	}
	return at
}

var wasi3MonotonicClockFunctions = slices.Concat(
	inherit(monotonicClockFunctions, "", "now", "get-resolution"),
	concurrentFunction("wait-for", "I", func(_ *Call, p []uint64) operation { return timerAfter(time.Now(), p[0]) }),
	concurrentFunction("wait-until", "I", func(_ *Call, p []uint64) operation { return timerAfter(monotonicEpoch, p[0]) }),
)

func timerAfter(origin time.Time, nanos uint64) operation {
	expiry := pollEvent{deadline: origin.Add(durationFromNanos(nanos))}
	return returnWhen(func() pollEvent { return expiry }, func() {})
}

func readStdin(c *Call, p []uint64) {
	result := &outcome{put: c.putStdioResult}
	c.putStreamAndFuture(p[0], &hostStream{in: stdin, onEnd: result.settle}, result)
}

func (s stdio) writeViaStream(c *Call, p []uint64) {
	result := &outcome{put: c.putStdioResult}
	c.startCopy(s, c.takeByteSource(p[0]), result.settle)
	p[0] = c.addReader(futureReader, result)
}

func (c *Call) putStdioResult(at uint64, err error) {
	c.putUint8(at, 0)
	if err != nil {
		c.putUint8(at, 1)
		c.putUint8(at+1, 0) // the error code "io"
	}
}
