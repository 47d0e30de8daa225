// Package component statically links a WebAssembly component into one core module, so that a core module engine can run
// it. Link resolves the component's instantiation and merges its core modules, which must share one memory. Calls
// between them become direct calls. Only host functions remain as imports, with their canonical ABI signatures. The
// package executes no guest code and does no I/O.
//
// The binary format is parsed only as far as linking requires. Types are mostly skipped, because the host already knows
// the types of its functions. Input is untrusted: work is bounded by its length and the limits below, and each core
// module is checked by wasmbin. The caller must check the result too.
//
// The result imports functions such as "[method]fields.get" from unversioned interfaces such as "wasi:http/types". It
// exports:
//
//	memory                the only memory
//	handle                the handler of wasi:http/incoming-handler
//	cabi_post_handle      the post-return function of handle, if any
//	cabi_realloc          the allocator for the results of host functions, if needed
//	wizer-initialize      a language engine's initializer, which loads the program
//	cabi_post_initialize  the post-return function of the initializer, if any
package component

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee/internal/wasm/wasmbin"
)

// Version must change whenever Link's output does, including when the host provides more functions, so that previously
// compiled code is invalidated.
const Version = 3

// The exports of a linked module.
const (
	MemoryExport         = "memory"
	HandleExport         = "handle"
	PostHandleExport     = "cabi_post_handle"
	ReallocExport        = "cabi_realloc"
	InitializeExport     = "wizer-initialize"
	PostInitializeExport = "cabi_post_initialize"
)

// handlerInterface is the interface that a component exports to handle HTTP requests.
const handlerInterface = "wasi:http/incoming-handler"

// Limits on a component. The largest observed values are 70 core module instances, 12 shims nested at most 2 deep, and
// 11,000 items.
const (
	maxComponentItems = 500_000   // total items defined, imported or exported by all instances
	maxCoreInstances  = 500       // instances of core modules in one component
	maxCodeBytes      = 128 << 20 // total size of the instantiated core modules in bytes
	maxNestingDepth   = 16        // component nesting depth
)

// rebuildForWASI2Hint is the remedy for WASI 0.3 components, whose async functions, streams and futures are not
// supported.
const rebuildForWASI2Hint = "this release runs WASI 0.2: rebuild for that version (Rust: the target wasm32-wasip2; componentize-py: a world with wasi:http 0.2, as in examples/wit)"

// Linked is a component linked into one core module.
type Linked struct {
	Module         []byte
	MissingImports []string // imports that the host lacks, as "interface#function"; calling one traps
}

// Link links an HTTP handler component into one core module. provided reports whether the host implements a function of
// an unversioned interface. Errors have type *wasmbin.Error.
func Link(b []byte, provided func(iface, name string) bool) (out *Linked, err error) {
	defer recoverError(&err)
	if wasmbin.Sniff(b) != wasmbin.Component {
		panicInvalid(0, "component", "the file is not a WebAssembly component")
	}
	l := &linker{hostProvides: provided, remainingItems: maxComponentItems, remainingCodeBytes: maxCodeBytes}
	root := &componentScope{linker: l}
	exports := root.instantiate(wasmbin.Reader{Data: b, Pos: preambleSize, End: len(b)}, 0)
	if e := exports[engineInitializeExport]; e.liftedFunc != nil {
		l.initializeFunc, l.initializePostReturn = e.liftedFunc.coreFunc, e.liftedFunc.postReturn
	}
	h, post := findHandler(exports)
	return l.buildLinkedModule(h, post), nil
}

// engineInitializeExport is the top-level function export that marks a component as a language engine.
const engineInitializeExport = "perigee-initialize"

// findHandler returns the core function that handles requests and its post-return function.
func findHandler(exports map[string]componentItem) (handle, post *coreDefinition) {
	var names []string
	for name, e := range exports {
		iface, version, _ := strings.Cut(name, "@")
		switch {
		case (iface == handlerInterface || iface == "wasi:http/handler") && strings.HasPrefix(version, "0.3."):
			panicInvalid(0, "wasi-0.3", "the component exports %s; %s", name, rebuildForWASI2Hint)
		case iface == handlerInterface && e.exports["handle"].liftedFunc != nil:
			return e.exports["handle"].liftedFunc.coreFunc, e.exports["handle"].liftedFunc.postReturn
		}
		names = append(names, name)
	}
	if len(names) == 0 {
		names = []string{"nothing"}
	}
	panicInvalid(0, "handler", "a function must export %s@0.2, but this component exports %s", handlerInterface, formatNameList(names))
	return nil, nil
}

// panicInvalid reports an error as wasmbin.Reader does.
func panicInvalid(at int, rule, format string, args ...any) {
	panic(&wasmbin.Error{Rule: rule, Offset: at, Detail: fmt.Sprintf(format, args...)})
}
