package component

import (
	"slices"

	"github.com/perigee-edge/perigee/internal/wasmbin"
)

// linker joins core modules.
type linker struct {
	hostProvides    func(iface, name string) bool
	itemBudget      int // remaining budget of items
	codeBytesBudget int // remaining budget of core module bytes
	modules         []*moduleInstance

	types            map[string]uint32 // output index per encoded type
	typeList         itemVector
	imports          itemVector
	funcs            itemVector // type indices of the defined functions
	bodies           itemVector
	globals          itemVector
	firstDefinedFunc uint32 // index of the first function that is defined
	reallocSelector  uint32 // index of the global that selects a realloc
	reallocs         []*coreDef
	missingImports   []string

	initialize     *coreDef // exported as InitializeExport; nil unless this is an engine without a program
	postInitialize *coreDef // exported as PostInitializeExport; may be nil
}

// countItem counts one item against maxItems.
func (l *linker) countItem() {
	if l.itemBudget--; l.itemBudget < 0 {
		panicInvalid(0, "items", "the component has more than %d items", maxItems)
	}
}

// buildLinkedModule builds the linked module.
func (l *linker) buildLinkedModule(handle, post *coreDef) *Linked {
	l.types = map[string]uint32{}
	l.dropUnusedModules(handle, post)
	hosts := l.collectHostFuncs()
	glue := l.linkHostFuncs(hosts, l.assignIndices())
	var tables, memories, elements, data itemVector
	for _, m := range l.modules {
		l.addGlobals(m)
		l.addCode(m)
		for _, t := range m.tables {
			tables.appendItem(t)
		}
		if m.memory != nil {
			memories.appendItem(m.memory)
		}
		l.addElements(&elements, m)
		l.addData(&data, m)
	}
	if memories.n != 1 {
		panicInvalid(0, "memories", "the component's core modules have %d memories, but they must share exactly one", memories.n)
	}
	for _, f := range glue {
		l.addFunction(f.typ, f.body)
	}
	exports := l.buildExportSection(handle, post)
	start := l.addStartFunction()

	out := append(make(encoder, 0, len(l.bodies.items)+len(data.items)+len(elements.items)+1<<20), "\x00asm\x01\x00\x00\x00"...)
	out.appendSection(secType, l.typeList)
	out.appendSection(secImport, l.imports)
	out.appendSection(secFunction, l.funcs)
	out.appendSection(secTable, tables)
	out.appendSection(secMemory, memories)
	out.appendSection(secGlobal, l.globals)
	out.appendSection(secExport, exports)
	out.integerSection(secStart, start)
	out.appendSection(secElement, elements)
	if data.n > 0 {
		out.integerSection(secDataCount, &data.n)
	}
	out.appendSection(secCode, l.bodies)
	out.appendSection(secData, data)
	return &Linked{Module: out, MissingImports: l.missingImports}
}

// dropUnusedModules removes modules that are unreferenced and have no side effects, such as stubs for missing imports.
func (l *linker) dropUnusedModules(handle, post *coreDef) {
	use := func(d *coreDef) {
		if d != nil && d.owner != nil {
			d.owner.referenced = true
		}
	}
	use(handle)
	use(post)
	use(l.initialize)
	use(l.postInitialize)
	var kept []*moduleInstance
	for _, m := range slices.Backward(l.modules) { // a module always precedes its users
		if !m.referenced && m.start == nil && len(m.imports[wasmbin.Table])+len(m.imports[wasmbin.Memory]) == 0 {
			continue
		}
		kept = append(kept, m)
		for _, list := range m.imports {
			for _, d := range list {
				if use(d); d.host != nil {
					use(d.host.realloc)
				}
			}
		}
	}
	slices.Reverse(kept)
	l.modules = kept
}

// collectHostFuncs returns the distinct imported host functions.
func (l *linker) collectHostFuncs() (out []*hostFunc) {
	seen := map[*hostFunc]bool{}
	for _, m := range l.modules {
		for _, d := range m.imports[wasmbin.Func] {
			if h := d.host; h != nil && !seen[h] {
				seen[h] = true
				out = append(out, h)
				if !h.traps {
					l.firstDefinedFunc++
				}
			}
		}
	}
	return out
}

// assignIndices assigns output indices to each module's definitions and returns the totals per kind.
func (l *linker) assignIndices() (base [4]uint32) {
	base[wasmbin.Func] = l.firstDefinedFunc
	data, elements := uint32(0), uint32(0)
	for _, m := range l.modules {
		m.base, m.dataBase, m.elementBase = base, data, elements
		base[wasmbin.Func] += uint32(len(m.funcs))
		base[wasmbin.Table] += uint32(len(m.tables))
		base[wasmbin.Global] += uint32(len(m.globals))
		data += m.sectionItemCount(secData)
		elements += m.sectionItemCount(secElement)
	}
	return base
}

// addGlobals copies a module's globals. The globals of earlier modules must already be evaluated.
func (l *linker) addGlobals(m *moduleInstance) {
	for i := range m.globals {
		g := &m.globals[i]
		g.value = l.evalConstExpr(m, &g.init)
		l.globals.appendItem(g.typ, g.value, []byte{opEnd})
	}
}

// sectionItemCount returns how many items a section has.
func (m *moduleInstance) sectionItemCount(id int) uint32 {
	if r := m.section[id]; r.pos < r.end {
		return r.u32()
	}
	return 0
}

// outputIndex returns a definition's index in the linked module.
func (l *linker) outputIndex(kind wasmbin.Kind, d *coreDef) uint32 {
	if d.host != nil {
		return d.host.outputIndex
	}
	return d.owner.base[kind] + d.index
}

func (l *linker) internType(t []byte) uint32 {
	i, ok := l.types[string(t)]
	if !ok {
		i = uint32(len(l.types))
		l.types[string(t)] = i
		l.typeList.appendItem(t)
	}
	return i
}

// addElements copies a module's element segments, giving active ones an explicit table index.
func (l *linker) addElements(out *itemVector, m *moduleInstance) {
	m.forEachItem(secElement, func(r *reader) {
		e := out.beginItem()
		flags := r.u32()
		active, expressions := flags&1 == 0, flags&4 != 0
		if active {
			e.u32(flags | 2)
			table := uint32(0)
			if flags&2 != 0 {
				table = r.u32()
			}
			e.u32(l.outputIndex(wasmbin.Table, m.lookupDef(wasmbin.Table, table)))
			*e = append(append(*e, l.evalConstExpr(m, r)...), opEnd)
		} else {
			e.u32(flags)
		}
		kind := byte(0) // functions
		if flags&3 != 0 {
			kind = r.byte()
		} else if expressions {
			kind = byte(wasmbin.FuncRef)
		}
		*e = append(*e, kind)
		n := r.u32()
		e.u32(n)
		for range n {
			if expressions {
				*e = append(append(*e, l.evalConstExpr(m, r)...), opEnd)
			} else {
				e.u32(l.outputIndex(wasmbin.Func, m.lookupDef(wasmbin.Func, r.u32())))
			}
		}
	})
}

func (l *linker) addData(out *itemVector, m *moduleInstance) {
	m.forEachItem(secData, func(r *reader) {
		e := out.beginItem()
		flags := r.u32()
		if flags == 2 {
			r.u32() // memory index
		}
		e.u32(flags & 1)
		if flags != 1 {
			*e = append(append(*e, l.evalConstExpr(m, r)...), opEnd)
		}
		e.name(r.name())
	})
}

// addCode copies the functions of a module.
func (l *linker) addCode(m *moduleInstance) {
	to := wasmbin.Relocation{
		Funcs: l.outputIndices(m, wasmbin.Func, len(m.funcs)), Tables: l.outputIndices(m, wasmbin.Table, len(m.tables)),
		Globals: l.outputIndices(m, wasmbin.Global, len(m.globals)), Data: m.dataBase, Elements: m.elementBase,
	}
	for _, t := range m.types {
		to.Types = append(to.Types, l.internType(t))
	}
	for _, t := range m.funcs {
		l.funcs.beginItem().u32(to.Types[t])
	}
	if n := m.sectionItemCount(secCode); n > 0 {
		s := m.section[secCode]
		size := s.end - s.pos
		l.bodies.items = to.Code(slices.Grow(l.bodies.items, size+size/8), s.b[s.pos:s.end]) // indices may get longer
		l.bodies.n += n
	}
}

// outputIndices maps a module's imported and defined items of one kind to their output indices.
func (l *linker) outputIndices(m *moduleInstance, kind wasmbin.Kind, defined int) []uint32 {
	out := make([]uint32, len(m.imports[kind])+defined)
	for i := range out {
		out[i] = l.outputIndex(kind, m.lookupDef(kind, uint32(i)))
	}
	return out
}
