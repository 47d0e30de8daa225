// Package wasihttp implements the host side of WASI 0.2 and 0.3 for HTTP components: wasi:http, io, cli, clocks, random,
// filesystem (the bundle and /tmp), sockets, keyvalue, config and logging. Package runtime/wasm/component links a component
// into a core module that imports these functions through the canonical ABI:
// https://github.com/WebAssembly/component-model/blob/main/design/mvp/CanonicalABI.md
//
// All 0.2.x versions are accepted, because later ones only add functions. UDP is unsupported: creating a socket fails,
// so the functions that need one are unreachable and omitted (see Absent).
//
// WASI 0.3 is a layer over the resources of 0.2, and a component may import both. The asynchronous ABI is in task.go,
// waitable.go, subtask.go, pipe.go and source.go, and the interfaces are in wasi3*.go.
//
// A Call holds the resource table of one request. The table's size is limited, and guest output is subject to
// abi.Limits. Handles opened during startup are part of the guest's image and are valid in every request (see Handles).
//
// Blocking functions flush the response before they wait for the guest's subscriptions. Each pending body read has a
// goroutine, which exits before Call.Close returns.
package wasihttp

import (
	"context"
	"strings"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// hostFunction is a host function. It receives its arguments on the stack and overwrites the first with its result. For
// larger results, the last argument is a return pointer.
type hostFunction struct {
	name, sig string // signature: "iiI:i" is (i32, i32, i64) -> i32
	run       func(c *Call, p []uint64)
}

// Import implements abi.HostFunction.
func (f hostFunction) Import() (name, signature string, call api.GoModuleFunc) {
	return f.name, f.sig, func(ctx context.Context, mod api.Module, stack []uint64) {
		c := ctx.Value(callContextKey{}).(*Call)
		if ctx.Err() != nil { // the request was canceled or has timed out
			c.Fail(context.Cause(ctx))
		}
		c.ctx, c.mod = ctx, mod
		f.run(c, stack)
	}
}

// functionsByInterface maps the name of each WIT interface to its host functions.
var functionsByInterface = map[string][]hostFunction{
	"wasi:io/error":   ioErrorFunctions,
	"wasi:io/poll":    pollFunctions,
	"wasi:io/streams": streamFunctions,

	"wasi:cli/environment":     environmentFunctions,
	"wasi:cli/exit":            exitFunctions,
	"wasi:cli/stdin":           {{"get-stdin", ":i", func(c *Call, p []uint64) { p[0] = c.addResource(stdin) }}},
	"wasi:cli/stdout":          {{"get-stdout", ":i", func(c *Call, p []uint64) { p[0] = c.addResource(stdout) }}},
	"wasi:cli/stderr":          {{"get-stderr", ":i", func(c *Call, p []uint64) { p[0] = c.addResource(stderr) }}},
	"wasi:cli/terminal-input":  {{"[resource-drop]terminal-input", "i:", dropResource}},
	"wasi:cli/terminal-output": {{"[resource-drop]terminal-output", "i:", dropResource}},
	"wasi:cli/terminal-stdin":  {{"get-terminal-stdin", "i:", returnNoneOrOK}},
	"wasi:cli/terminal-stdout": {{"get-terminal-stdout", "i:", returnNoneOrOK}},
	"wasi:cli/terminal-stderr": {{"get-terminal-stderr", "i:", returnNoneOrOK}},

	"wasi:clocks/monotonic-clock": monotonicClockFunctions,
	"wasi:clocks/wall-clock":      wallClockFunctions,
	"wasi:random/random":          randomFunctions("get-random-bytes", "get-random-u64"),
	"wasi:random/insecure":        randomFunctions("get-insecure-random-bytes", "get-insecure-random-u64"),
	"wasi:random/insecure-seed":   {{"insecure-seed", "i:", insecureSeed}},

	"wasi:filesystem/preopens": {{"get-directories", "i:", getDirectories}},
	"wasi:filesystem/types":    fileFunctions,

	"wasi:config/store":    configFunctions,
	"wasi:config/runtime":  configFunctions, // the name of wasi:config/store in earlier drafts
	"wasi:logging/logging": {{"log", "iiiii:", logLine}},

	"wasi:sockets/instance-network":  {{"instance-network", ":i", func(c *Call, p []uint64) { p[0] = c.addResource(networkCapability{}) }}},
	"wasi:sockets/network":           {{"[resource-drop]network", "i:", dropResource}},
	"wasi:sockets/tcp-create-socket": {{"create-tcp-socket", "ii:", createTCPSocket}},
	"wasi:sockets/udp-create-socket": {{"create-udp-socket", "ii:", rejectUDPSocket}},
	"wasi:sockets/tcp":               tcpFunctions,
	"wasi:sockets/ip-name-lookup":    nameLookupFunctions,

	"wasi:keyvalue/store":   keyValueStoreFunctions,
	"wasi:keyvalue/atomics": keyValueAtomicsFunctions,
	"wasi:keyvalue/batch":   keyValueBatchFunctions,

	"wasi:keyvalue/store@0.2.0-draft": {{"[method]bucket.list-keys", "iiIi:", listKeysFromOffset}},

	"fermyon:spin/key-value@2":   spinStore2Functions,
	"fermyon:spin/sqlite@2":      spinSQLite2Functions,
	"fermyon:spin/variables@2":   spinVariableFunctions,
	"spin:key-value/key-value@3": spinStore3Functions,
	"spin:sqlite/sqlite@3":       spinSQLite3Functions,
	"spin:variables/variables@3": asyncFunctions(spinVariableFunctions...),

	hostCallInterface: {{"call", "iii:i", hostCall}, {"exchange", "iii:", exchangeHostCallFrames}},

	"wasi:http/types":            httpFunctions,
	"wasi:http/outgoing-handler": {{"handle", "iiii:", handleOutgoingRequest}},
}

// Signatures returns the signatures of an interface's functions, or nil if the interface is unknown. "iiI:i" means
// (i32, i32, i64) -> i32.
func Signatures(iface string) map[string]string {
	if functionsByInterface[iface] == nil {
		return nil
	}
	return abi.Signatures(functionsByInterface[iface])
}

// Provided reports whether the host has a function.
func Provided(iface, name string) bool { return Signatures(iface)[name] != "" }

// Absent reports whether missing functions of an interface are tolerated, because they require a resource that guests
// cannot obtain, or because an SDK imports them unasked.
func Absent(iface string) bool {
	return strings.HasPrefix(iface, "wasi:sockets/") || isAbsentSpinInterface(iface)
}

// Instantiate registers the host modules, which all guests in r share.
func Instantiate(ctx context.Context, r wazero.Runtime) error {
	for iface, functions := range functionsByInterface {
		if err := abi.InstantiateHostModule(ctx, r, iface, functions); err != nil {
			return err
		}
	}
	return nil
}
