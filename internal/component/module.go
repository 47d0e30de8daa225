package component

import (
	"bytes"
	"errors"

	"github.com/perigee-edge/perigee/internal/wasmbin"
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
	iface, name   string
	realloc       *coreDef
	traps         bool // the function is replaced by a stub that traps
	unimplemented bool // it traps because the host does not provide it

	outputIndex uint32 // function index in the output; 0 until assigned
	typ         []byte
}

// coreDef refers to a host function, or to a function, table, memory or global defined by a module.
type coreDef struct {
	host  *hostFunc
	owner *moduleInstance
	index uint32 // index among the module's definitions of this kind
}

// moduleInstance is an instance of a core module.
type moduleInstance struct {
	section    [numSectionIDs]reader
	types      [][]byte // encoded function types
	imports    [4][]*coreDef
	funcs      []uint32 // type indices of the defined functions
	tables     [][]byte
	memory     []byte
	globals    []globalDef
	start      *coreDef
	referenced bool // referenced by another module or by the host

	base        [4]uint32 // output index of the module's first definition of each kind
	dataBase    uint32    // output index of its first data segment
	elementBase uint32
}

type globalDef struct {
	typ   []byte
	init  reader
	value encoder // evaluated initializer, without the end opcode
}

// instantiate parses a core module, resolves its imports from args and returns its exports.
func (l *linker) instantiate(r reader, args map[string]coreExports) coreExports {
	if l.codeBytesBudget -= r.end - r.pos; l.codeBytesBudget < 0 || len(l.modules) == maxModules {
		panicInvalid(r.pos, "modules", "the component has more than %d core module instances, or they exceed %d MiB in total", maxModules, maxCodeBytes>>20)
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
			m.section[id] = c
		}
	}
	l.modules = append(l.modules, m)
	m.readTypes()
	m.resolveImports(args)
	m.readDefinitions()
	out := m.readExports()
	if out["_initialize"].def != nil && out[InitializeExport].def != nil { // toolchains remove _initialize after pre-initialization
		l.initialize = out[InitializeExport].def
	}
	return out
}

// forEachItem calls f for each item of a section.
func (m *moduleInstance) forEachItem(id int, f func(r *reader)) {
	r := m.section[id]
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

// resolveImports resolves the module's imports.
func (m *moduleInstance) resolveImports(args map[string]coreExports) {
	m.forEachItem(secImport, func(r *reader) {
		from, name := r.name(), r.name()
		kind := wasmbin.Kind(r.byte())
		e, ok := args[from][name]
		if !ok || e.kind != kind {
			panicInvalid(r.pos, "link", "unresolved import in a core module: %s %q of %q", kind, name, from)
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
	m.forEachItem(secFunction, func(r *reader) { m.funcs = append(m.funcs, r.u32()) })
	m.forEachItem(secTable, func(r *reader) { m.tables = append(m.tables, append([]byte{r.byte()}, readLimits(r)...)) })
	m.forEachItem(secMemory, func(r *reader) { m.memory = readLimits(r) })
	m.forEachItem(secGlobal, func(r *reader) {
		g := globalDef{typ: r.bytes(2), init: *r}
		for r.b[r.pos] != opEnd {
			readConstInstruction(r)
		}
		r.pos++
		m.globals = append(m.globals, g)
	})
	if r := m.section[secStart]; r.pos < r.end {
		if start := m.lookupDef(wasmbin.Func, r.u32()); !start.hasBody(emptyBody) {
			m.start = start
		}
	}
}

// lookupDef resolves an index in the module to its definition.
func (m *moduleInstance) lookupDef(kind wasmbin.Kind, i uint32) *coreDef {
	if n := uint32(len(m.imports[kind])); i >= n {
		return &coreDef{owner: m, index: i - n}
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
func (d *coreDef) hasBody(body []byte) bool {
	if d.host != nil {
		return false
	}
	r := d.owner.section[secCode]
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
