package component

import (
	"bytes"
	"errors"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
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
	binary          []byte // the whole module
	sections        [wasmbin.SectionDataCount + 1]wasmbin.Reader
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
	initExpr      wasmbin.Reader
	evaluatedInit wasmbin.Encoder // evaluated initializer, without the end opcode
}

// instantiate parses a core module, resolves its imports from args and returns its exports.
func (l *linker) instantiate(r wasmbin.Reader, args map[string]coreExports) coreExports {
	l.remainingCodeBytes -= r.End - r.Pos
	if l.remainingCodeBytes < 0 || len(l.modules) == maxCoreInstances {
		panicInvalid(r.Pos, "modules", "the component has more than %d core module instances, or they exceed %d MiB in total", maxCoreInstances, maxCodeBytes>>20)
	}
	if _, err := wasmbin.CheckForLinking(r.Data[r.Pos:r.End]); err != nil {
		if e, ok := errors.AsType[*wasmbin.Error](err); ok {
			panicInvalid(r.Pos+e.Offset, e.Rule, "%s", e.Detail)
		}
		panic(err)
	}
	m := &moduleInstance{binary: r.Data[r.Pos:r.End]}
	for r.Pos += preambleSize; r.Pos < r.End; {
		id := r.Byte()
		if c := r.Sub(r.U32()); id != wasmbin.SectionCustom {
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
func (m *moduleInstance) forEachItem(id int, f func(r *wasmbin.Reader)) {
	r := m.sections[id]
	if r.Pos == r.End {
		return
	}
	for n := r.U32(); n > 0; n-- {
		f(&r)
	}
}

func (m *moduleInstance) readTypes() {
	m.forEachItem(wasmbin.SectionType, func(r *wasmbin.Reader) {
		from := r.Pos
		r.Byte()
		r.RawName() // parameter and result lists are length-prefixed bytes, like names
		r.RawName()
		m.types = append(m.types, r.Data[from:r.Pos])
	})
}

func (m *moduleInstance) resolveImports(args map[string]coreExports) {
	m.forEachItem(wasmbin.SectionImport, func(r *wasmbin.Reader) {
		from, name := r.RawName(), r.RawName()
		kind := wasmbin.Kind(r.Byte())
		e, ok := args[from][name]
		if !ok || e.kind != kind {
			panicInvalid(r.Pos, "link", "unresolved import in a core module: %s %q from module %q", kind, name, from)
		}
		switch kind {
		case wasmbin.Func:
			if t := m.types[r.U32()]; e.def.host != nil {
				e.def.host.typ = t
			}
		case wasmbin.Table:
			r.Byte()
			readLimits(r)
		case wasmbin.Memory:
			readLimits(r)
		case wasmbin.Global:
			r.Bytes(2)
		}
		m.imports[kind] = append(m.imports[kind], e.def)
	})
}

// readLimits returns the limits of a table or memory.
func readLimits(r *wasmbin.Reader) []byte {
	from := r.Pos
	bounded := r.Byte() == 1
	r.U32()
	if bounded {
		r.U32()
	}
	return r.Data[from:r.Pos]
}

func (m *moduleInstance) readDefinitions() {
	m.forEachItem(wasmbin.SectionFunction, func(r *wasmbin.Reader) { m.funcTypeIndices = append(m.funcTypeIndices, r.U32()) })
	m.forEachItem(wasmbin.SectionTable, func(r *wasmbin.Reader) { m.tables = append(m.tables, append([]byte{r.Byte()}, readLimits(r)...)) })
	m.forEachItem(wasmbin.SectionMemory, func(r *wasmbin.Reader) { m.memoryLimits = readLimits(r) })
	m.forEachItem(wasmbin.SectionGlobal, func(r *wasmbin.Reader) {
		g := globalDef{typ: r.Bytes(2), initExpr: *r}
		for r.Data[r.Pos] != opEnd {
			readConstInstruction(r)
		}
		r.Pos++
		m.globals = append(m.globals, g)
	})
	if r := m.sections[wasmbin.SectionStart]; r.Pos < r.End {
		if start := m.lookupDef(wasmbin.Func, r.U32()); !start.hasBody(emptyBody) {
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
	m.forEachItem(wasmbin.SectionExport, func(r *wasmbin.Reader) {
		name, kind := r.RawName(), wasmbin.Kind(r.Byte())
		out[name] = coreExport{kind, m.lookupDef(kind, r.U32())}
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
	r := d.owner.sections[wasmbin.SectionCode]
	r.U32()
	for range d.index {
		r.Bytes(r.U32())
	}
	return bytes.Equal(r.Bytes(r.U32()), body)
}

// readConstInstruction reads one instruction of a constant and returns it.
func readConstInstruction(r *wasmbin.Reader) []byte {
	from := r.Pos
	switch op := r.Byte(); op {
	case 0x23, 0xd2: // global.get, ref.func
		r.U32()
	case 0x41, 0x42: // i32.const, i64.const
		for r.Byte() >= 0x80 {
		}
	case 0x43: // f32.const
		r.Bytes(4)
	case 0x44: // f64.const
		r.Bytes(8)
	case 0xd0: // ref.null
		r.Byte()
	case 0xfd: // v128.const
		r.U32()
		r.Bytes(16)
	}
	return r.Data[from:r.Pos]
}
