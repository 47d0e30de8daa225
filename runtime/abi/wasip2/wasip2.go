// Package wasip2 is the host side of WASI 0.2 for components that answer HTTP requests: wasi:http, io, cli, clocks,
// random, filesystem (the bundle's files, and a /tmp), sockets, keyvalue, config and logging. Package internal/component links a
// component into a core module that imports these functions with the signatures of the canonical ABI:
// https://github.com/WebAssembly/component-model/blob/main/design/mvp/CanonicalABI.md
//
// Any 0.2.x will do: later versions add functions to those before. There is no UDP: the function that would open a socket
// returns an error, and those that need an open one are not provided, since nobody can call them (Absent).
//
// What a guest says is bounded by abi.Limits, and by the number of its resources. A Call is one request, and has its
// resources by handle. Handles that a guest got while it started are in its image, so they are the same for each
// request that continues from there (Handles).
//
// Functions that wait do so for all that the guest has subscribed to, and let its answer leave meanwhile. Each body
// that the guest has asked for, and is not there yet, has a goroutine, which ends before Call.Close returns.
package wasip2

import (
	"context"
	"strings"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi/hostmodule"
)

// function is one import. Its arguments are on the stack, and its result replaces the first; where the canonical ABI
// returns more than a number, the last argument says where to.
type function struct {
	name, sig string // signature: "iiI:i" is (i32, i32, i64) -> i32
	run       func(c *Call, p []uint64)
}

// Import makes the function one of a host module.
func (f function) Import() (name, signature string, call api.GoModuleFunc) {
	return f.name, f.sig, func(ctx context.Context, mod api.Module, stack []uint64) {
		c := ctx.Value(key{}).(*Call)
		if ctx.Err() != nil { // the request is over
			c.Fail(context.Cause(ctx))
		}
		c.ctx, c.mod = ctx, mod
		f.run(c, stack)
	}
}

// interfaces has the functions of each interface.
var interfaces = map[string][]function{
	"wasi:io/error":   errorFunctions,
	"wasi:io/poll":    pollFunctions,
	"wasi:io/streams": streamFunctions,

	"wasi:cli/environment":     environmentFunctions,
	"wasi:cli/exit":            exitFunctions,
	"wasi:cli/stdin":           {{"get-stdin", ":i", func(c *Call, p []uint64) { p[0] = c.put(stdin) }}},
	"wasi:cli/stdout":          {{"get-stdout", ":i", func(c *Call, p []uint64) { p[0] = c.put(stdout) }}},
	"wasi:cli/stderr":          {{"get-stderr", ":i", func(c *Call, p []uint64) { p[0] = c.put(stderr) }}},
	"wasi:cli/terminal-input":  {{"[resource-drop]terminal-input", "i:", drop}},
	"wasi:cli/terminal-output": {{"[resource-drop]terminal-output", "i:", drop}},
	"wasi:cli/terminal-stdin":  {{"get-terminal-stdin", "i:", none}},
	"wasi:cli/terminal-stdout": {{"get-terminal-stdout", "i:", none}},
	"wasi:cli/terminal-stderr": {{"get-terminal-stderr", "i:", none}},

	"wasi:clocks/monotonic-clock": monotonicFunctions,
	"wasi:clocks/wall-clock":      wallFunctions,
	"wasi:random/random":          randomFunctions("get-random-bytes", "get-random-u64"),
	"wasi:random/insecure":        randomFunctions("get-insecure-random-bytes", "get-insecure-random-u64"),
	"wasi:random/insecure-seed":   {{"insecure-seed", "i:", insecureSeed}},

	"wasi:filesystem/preopens": {{"get-directories", "i:", getDirectories}},
	"wasi:filesystem/types":    fileFunctions,

	"wasi:config/store":    configFunctions,
	"wasi:config/runtime":  configFunctions, // its name in drafts
	"wasi:logging/logging": {{"log", "iiiii:", logLine}},

	"wasi:sockets/instance-network":  {{"instance-network", ":i", func(c *Call, p []uint64) { p[0] = c.put(network{}) }}},
	"wasi:sockets/network":           {{"[resource-drop]network", "i:", drop}},
	"wasi:sockets/tcp-create-socket": {{"create-tcp-socket", "ii:", createTCPSocket}},
	"wasi:sockets/udp-create-socket": {{"create-udp-socket", "ii:", noUDP}},
	"wasi:sockets/tcp":               tcpFunctions,
	"wasi:sockets/ip-name-lookup":    lookupFunctions,

	"wasi:keyvalue/store":   storeFunctions,
	"wasi:keyvalue/atomics": atomicsFunctions,
	"wasi:keyvalue/batch":   batchFunctions,

	hostCallInterface: {{"call", "iii:i", hostCall}, {"exchange", "iii:", hostExchange}},

	"wasi:http/types":            httpFunctions,
	"wasi:http/outgoing-handler": {{"handle", "iiii:", handle}},
}

// Signatures returns the functions that a guest may import from an interface, each with its signature written as
// "iiI:i" for (i32, i32, i64) -> i32; nil for interfaces that there are not.
func Signatures(iface string) map[string]string {
	if interfaces[iface] == nil {
		return nil
	}
	return hostmodule.Signatures(interfaces[iface])
}

// Provided reports whether the host has a function.
func Provided(iface, name string) bool { return Signatures(iface)[name] != "" }

// Absent reports whether an interface is known, and has functions that are not provided since nobody can call them:
// they need what can't be had.
func Absent(iface string) bool {
	return strings.HasPrefix(iface, "wasi:sockets/")
}

// Instantiate makes the host modules in a runtime. Once is enough for all guests.
func Instantiate(ctx context.Context, r wazero.Runtime) error {
	for iface, functions := range interfaces {
		if err := hostmodule.Instantiate(ctx, r, iface, functions); err != nil {
			return err
		}
	}
	return nil
}
