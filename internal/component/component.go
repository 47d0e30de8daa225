// Package component makes one core module of a WebAssembly component, so that what runs core modules runs
// components: Link instantiates the component on paper, and joins the core modules that share a memory. Calls
// between them become direct calls; what stays imported are the functions of the host, with the signatures of
// the canonical ABI. It runs nothing and does no I/O.
//
// The component model's binary format is read as far as linking needs it; types are counted, not understood. Who
// implements an imported function knows its type. The file may be hostile: what is read is bounded by its
// length and by the limits below, each core module is held against those of wasmbin, and so is to be the result.
//
// The result imports "[method]fields.get" and the like from "wasi:http/types" and the like, without versions,
// and exports:
//
//	memory            its only memory
//	handle            the handler of wasi:http/incoming-handler
//	cabi_post_handle  what is to be called after it, if anything
//	cabi_realloc      by which host functions allocate what they return, if any does
//	wizer-initialize  what an engine of a language does before it answers: it reads the program that it is to run
//	cabi_post_initialize  what is to be called after it, if anything
package component

import (
	"strings"

	"github.com/perigee-edge/perigee/internal/wasmbin"
)

// Version changes with what Link makes of a component, also when the host provides more: code that was compiled from an
// older result is not what would be looked for.
const Version = 3

// The exports of a linked module.
const (
	Memory         = "memory"
	Handle         = "handle"
	PostHandle     = "cabi_post_handle"
	Realloc        = "cabi_realloc"
	Initialize     = "wizer-initialize"
	PostInitialize = "cabi_post_initialize"
)

// handler is the interface by which a component answers requests.
const handler = "wasi:http/incoming-handler"

// The limits. Seen: 70 instances of core modules, 12 levels of shims none deeper than 2, 11,000 items.
const (
	maxItems   = 500_000   // defined, imported or exported, in all instances together
	maxModules = 500       // instances of core modules
	maxCode    = 128 << 20 // bytes of them
	maxDepth   = 16        // components within components
)

// useWASI2 is what to do with a component for WASI 0.3. Its asynchronous functions, streams and futures are not there.
const useWASI2 = "this release runs WASI 0.2: build it for that (Rust: the target wasm32-wasip2; componentize-py: a world with wasi:http 0.2, as in examples/wit)"

// Linked is a component as one core module.
type Linked struct {
	Module  []byte
	Missing []string // "interface#function": imports that the host does not provide; who calls one traps
}

// Link makes one core module of a component that answers HTTP requests. provided tells which functions the host
// has; interfaces come without their version. Errors are a *wasmbin.Error.
func Link(b []byte, provided func(iface, name string) bool) (out *Linked, err error) {
	defer recovered(&err)
	if wasmbin.Sniff(b) != wasmbin.Component {
		fail(0, "component", "the file is no component")
	}
	l := &linker{provided: provided, items: maxItems, size: maxCode}
	root := &scope{linker: l}
	exports := root.instantiate(reader{b: b, pos: preamble, end: len(b)}, 0)
	if e := exports[initialize]; e.lift != nil {
		l.initialize, l.postInitialize = e.lift.core, e.lift.post
	}
	h, post := findHandler(exports)
	return l.write(h, post), nil
}

// initialize is the export by which a component says that it is an engine, as a function of the component itself.
const initialize = "perigee-initialize"

// findHandler returns the core function that answers requests, and the one to call after it.
func findHandler(exports map[string]item) (handle, post *def) {
	var names []string
	for name, e := range exports {
		iface, version, _ := strings.Cut(name, "@")
		switch {
		case (iface == handler || iface == "wasi:http/handler") && strings.HasPrefix(version, "0.3."):
			fail(0, "wasi-0.3", "it exports %s; %s", name, useWASI2)
		case iface == handler && e.exports["handle"].lift != nil:
			return e.exports["handle"].lift.core, e.exports["handle"].lift.post
		}
		names = append(names, name)
	}
	if len(names) == 0 {
		names = []string{"nothing"}
	}
	fail(0, "handler", "a function exports %s@0.2, and this component exports %s", handler, sorted(names))
	return nil, nil
}
