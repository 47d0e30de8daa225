// Package component statically links a WebAssembly component into one core module, so that a core module engine can run
// it. Link resolves the component's instantiation and merges its core modules, which must share one memory. Calls
// between them become direct calls. Only host functions remain as imports, with their canonical ABI signatures. The
// package executes no guest code and does no I/O.
//
// The binary format is parsed only as far as linking requires. Types are mostly skipped, because the host already knows
// the types of its functions. Input is untrusted: work is bounded by its length and the limits below, and each core
// module is checked by wasmbin. The caller must check the result too.
//
// The result imports functions such as "[method]fields.get" from unversioned interfaces such as "wasi:http/types".
// Interfaces of WASI 0.3 end in WASI3Suffix, and built-in functions come from BuiltinModule. It exports:
//
//	memory                the only memory
//	handle                the handler of wasi:http/incoming-handler or wasi:http/handler
//	async_task            handle again, if it belongs to WASI 0.3 and calls task.return
//	sync_task             handle again, if it belongs to WASI 0.3 and returns its result
//	callback              the function that resumes async_task with an event, if any
//	realloc_selector      the global that selects one of several allocators, for results that arrive later
//	cabi_post_handle      the post-return function of handle, if any
//	cabi_realloc          the allocator for the results of host functions, if needed
//	wizer-initialize      a language engine's initializer, which loads the program
//	cabi_post_initialize  the post-return function of the initializer, if any
package component

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Version must change whenever Link's output does for a component that nodes have accepted, including when the host
// replaces a trap with a function, so that previously compiled code is invalidated.
const Version = 3

// The exports of a linked module.
const (
	MemoryExport         = "memory"
	HandleExport         = "handle"
	PostHandleExport     = "cabi_post_handle"
	ReallocExport        = "cabi_realloc"
	InitializeExport     = "wizer-initialize"
	PostInitializeExport = "cabi_post_initialize"

	AsyncTaskExport       = "async_task"
	SyncTaskExport        = "sync_task"
	CallbackExport        = "callback"
	ReallocSelectorExport = "realloc_selector"
)

// The interfaces that a component exports to handle HTTP requests, in WASI 0.2 and 0.3.
const (
	handlerInterface      = "wasi:http/incoming-handler"
	wasi3HandlerInterface = "wasi:http/handler"
)

// Limits on a component. The largest observed values are 70 core module instances, 12 shims nested at most 2 deep, and
// 11,000 items.
const (
	maxComponentItems = 500_000   // total items defined, imported or exported by all instances
	maxCoreInstances  = 500       // instances of core modules in one component
	maxCodeBytes      = 128 << 20 // total size of the instantiated core modules in bytes
	maxNestingDepth   = 16        // component nesting depth
)

// Linked is a component linked into one core module.
type Linked struct {
	Module         []byte
	MissingImports []string // imports that the host lacks, as "interface#function"; calling one traps

	modules []*moduleInstance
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
	h, post := l.findHandler(exports)
	return l.buildLinkedModule(h, post), nil
}

// engineInitializeExport is the top-level function export that marks a component as a language engine.
const engineInitializeExport = "perigee-initialize"

// findHandler returns the core function that handles requests and its post-return function.
func (l *linker) findHandler(exports map[string]componentItem) (handle, post *coreDefinition) {
	names := slices.Sorted(maps.Keys(exports)) // If there are handlers for both versions, that for 0.3 comes first.
	for _, name := range names {
		iface, _, _ := strings.Cut(name, "@")
		f := exports[name].exports["handle"].liftedFunc
		switch {
		case f == nil:
		case iface == wasi3HandlerInterface && isWASI3(0, name):
			l.taskExport, l.callback = SyncTaskExport, f.callback
			if f.async {
				l.taskExport = AsyncTaskExport
			}
			return f.coreFunc, f.postReturn
		case iface == handlerInterface && !isWASI3(0, name) && !f.async:
			return f.coreFunc, f.postReturn
		}
	}

	if len(names) == 0 {
		names = []string{"nothing"}
	}
	panicInvalid(0, "handler", "a function must export %s@0.2 or %s@0.3, but this component exports %s", handlerInterface, wasi3HandlerInterface, formatNameList(names))
	return nil, nil
}

// panicInvalid reports an error as wasmbin.Reader does.
func panicInvalid(at int, rule, format string, args ...any) {
	panic(&wasmbin.Error{Rule: rule, Offset: at, Detail: fmt.Sprintf(format, args...)})
}
