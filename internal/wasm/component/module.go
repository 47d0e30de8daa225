package component

import (
	"bytes"
	"errors"

	"github.com/perigee-edge/perigee/internal/wasm/wasmbin"
)

// The section ids of core modules.
const (
	secCustom = iota
	secType
	secImport
	secFunction
	secTable
	secMemory
	secGlobal
	secExport
	secStart
	secElement
	secCode
	secData
	secDataCount
	numSectionIDs
)

// hostFunc is an imported function that no core module defines.
type hostFunc struct {
	iface, name    string
	realloc        *coreDefinition
	replacedByTrap bool // the function is replaced by a stub that traps
	unimplemented  bool // the stub is needed because the host does not provide it

	outputIndex uint32 // function index in the output; 0 until assigned
	typ         []byte
}

// coreDefinition refers to a host function, or to a function, table, memory or global defined by a module.
type coreDefinition struct {
	host  *hostFunc
	owner *moduleInstance
	index uint32 // index among the module's definitions of this kind
}

// moduleInstance is an instance of a core module.
type moduleInstance struct {
	sections        [numSectionIDs]reader
	types           [][]byte // encoded function types
	imports         [4][]*coreDefinition
	funcTypeIndices []uint32 // type indices of the defined functions
	tables          [][]byte
	memoryLimits    []byte
	globals         []globalDef
	startFunc       *coreDefinition
	referenced      bool // referenced by another module or by the host

	firstOutputIndex  [4]uint32 // output index of the module's first definition of each kind
	firstDataIndex    uint32    // output index of the module's first data segment
	firstElementIndex uint32
}

type globalDef struct {
	typ           []byte
	initExpr      reader
	evaluatedInit encoder // evaluated initializer, without the end opcode
}

// instantiate parses a core module, resolves its imports from args and returns its exports.
func (l *linker) instantiate(r reader, args map[string]coreExports) coreExports {
	if l.remainingCodeBytes -= r.end - r.pos; l.remainingCodeBytes < 0 || len(l.modules) == maxCoreInstances {
		panicInvalid(r.pos, "modules", "the component has more than %d core module instances, or they exceed %d MiB in total", maxCoreInstances, maxCodeBytes>>20)
	}
	if _, err := wasmbin.CheckForLinking(r.b[r.pos:r.end]); err != nil {
		var e *wasmbin.Error
		if errors.As(err, &e) {
			panicInvalid(r.pos+e.Offset, e.Rule, "%s", e.Detail)
		}
		panic(err)
	}
	m := &moduleInstance{}
	for r.pos += preambleSize; r.pos < r.end; {
		id := r.byte()
		if c := r.subReader(int(r.u32())); id != secCustom {
			m.sections[id] = c
		}
	}
	l.modules = append(l.modules, m)
	m.readTypes()
	m.resolveImports(args)
	m.readDefinitions()
	out := m.readExports()
	if out["_initialize"].def != nil && out[InitializeExport].def != nil { // toolchains remove _initialize after pre-initialization
		l.initializeFunc = out[InitializeExport].def
	}
	return out
}

// forEachItem calls f for each item of a section.
func (m *moduleInstance) forEachItem(id int, f func(r *reader)) {
	r := m.sections[id]
	if r.pos == r.end {
		return
	}
	for n := r.u32(); n > 0; n-- {
		f(&r)
	}
}

func (m *moduleInstance) readTypes() {
	m.forEachItem(secType, func(r *reader) {
		from := r.pos
		r.byte()
		r.name() // parameter and result lists are length-prefixed bytes, like names
		r.name()
		m.types = append(m.types, r.b[from:r.pos])
	})
}

func (m *moduleInstance) resolveImports(args map[string]coreExports) {
	m.forEachItem(secImport, func(r *reader) {
		from, name := r.name(), r.name()
		kind := wasmbin.Kind(r.byte())
		e, ok := args[from][name]
		if !ok || e.kind != kind {
			panicInvalid(r.pos, "link", "unresolved import in a core module: %s %q from module %q", kind, name, from)
		}
		switch kind {
		case wasmbin.Func:
			if t := m.types[r.u32()]; e.def.host != nil {
				e.def.host.typ = t
			}
		case wasmbin.Table:
			r.byte()
			readLimits(r)
		case wasmbin.Memory:
			readLimits(r)
		case wasmbin.Global:
			r.bytes(2)
		}
		m.imports[kind] = append(m.imports[kind], e.def)
	})
}

// readLimits returns the limits of a table or memory.
func readLimits(r *reader) []byte {
	from := r.pos
	bounded := r.byte() == 1
	if r.u32(); bounded {
		r.u32()
	}
	return r.b[from:r.pos]
}

func (m *moduleInstance) readDefinitions() {
	m.forEachItem(secFunction, func(r *reader) { m.funcTypeIndices = append(m.funcTypeIndices, r.u32()) })
	m.forEachItem(secTable, func(r *reader) { m.tables = append(m.tables, append([]byte{r.byte()}, readLimits(r)...)) })
	m.forEachItem(secMemory, func(r *reader) { m.memoryLimits = readLimits(r) })
	m.forEachItem(secGlobal, func(r *reader) {
		g := globalDef{typ: r.bytes(2), initExpr: *r}
		for r.b[r.pos] != opEnd {
			readConstInstruction(r)
		}
		r.pos++
		m.globals = append(m.globals, g)
	})
	if r := m.sections[secStart]; r.pos < r.end {
		if start := m.lookupDef(wasmbin.Func, r.u32()); !start.hasBody(emptyBody) {
			m.startFunc = start
		}
	}
}

// lookupDef resolves an index in the module to its definition.
func (m *moduleInstance) lookupDef(kind wasmbin.Kind, i uint32) *coreDefinition {
	if n := uint32(len(m.imports[kind])); i >= n {
		return &coreDefinition{owner: m, index: i - n}
	}
	return m.imports[kind][i]
}

func (m *moduleInstance) readExports() coreExports {
	out := coreExports{}
	m.forEachItem(secExport, func(r *reader) {
		name, kind := r.name(), wasmbin.Kind(r.byte())
		out[name] = coreExport{kind, m.lookupDef(kind, r.u32())}
	})
	return out
}

// Encoded bodies of a function that only traps and of an empty function.
var (
	trapBody  = []byte{0, opUnreachable, opEnd}
	emptyBody = []byte{0, opEnd}
)

// hasBody reports whether a function has exactly the given body.
func (d *coreDefinition) hasBody(body []byte) bool {
	if d.host != nil {
		return false
	}
	r := d.owner.sections[secCode]
	r.u32()
	for range d.index {
		r.bytes(int(r.u32()))
	}
	return bytes.Equal(r.bytes(int(r.u32())), body)
}

// readConstInstruction reads one instruction of a constant and returns it.
func readConstInstruction(r *reader) []byte {
	from := r.pos
	switch op := r.byte(); op {
	case 0x23, 0xd2: // global.get, ref.func
		r.u32()
	case 0x41, 0x42: // i32.const, i64.const
		for r.byte() >= 0x80 {
		}
	case 0x43: // f32.const
		r.bytes(4)
	case 0x44: // f64.const
		r.bytes(8)
	case 0xd0: // ref.null
		r.byte()
	case 0xfd: // v128.const
		r.u32()
		r.bytes(16)
	}
	return r.b[from:r.pos]
}
