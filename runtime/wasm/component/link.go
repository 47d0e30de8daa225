package component

import (
	"slices"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// linker joins core modules.
type linker struct {
	hostProvides       func(iface, name string) bool
	remainingItems     int // how many more definitions, imports and exports are allowed
	remainingCodeBytes int // how many more bytes of core modules are allowed
	modules            []*moduleInstance

	typeIndexByEncoding   map[string]uint32 // output index per encoded type
	typeSection           itemVector
	importSection         itemVector
	functionSection       itemVector // type indices of the defined functions
	codeSection           itemVector
	globalSection         itemVector
	firstDefinedFunc      uint32 // index of the first function that is not an import
	reallocSelectorGlobal uint32 // index of the global that selects a realloc
	reallocs              []*coreDefinition
	missingImports        []string

	taskExport   string          // the second name of a WASI 0.3 handler; empty for 0.2
	callback     *coreDefinition // exported as CallbackExport; may be nil
	usesBuiltins bool            // the component uses the asynchronous ABI

	initializeFunc       *coreDefinition // exported as InitializeExport; nil unless this is an engine without a program
	initializePostReturn *coreDefinition // exported as PostInitializeExport; may be nil
}

// countItemAgainstLimit counts one definition, import or export against maxComponentItems.
func (l *linker) countItemAgainstLimit() {
	l.remainingItems--
	if l.remainingItems < 0 {
		panicInvalid(0, "items", "the component has more than %d definitions, imports and exports", maxComponentItems)
	}
}

func (l *linker) buildLinkedModule(handle, post *coreDefinition) *Linked {
	l.typeIndexByEncoding = map[string]uint32{}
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
		if m.memoryLimits != nil {
			memories.appendItem(m.memoryLimits)
		}
		l.addElements(&elements, m)
		l.addData(&data, m)
	}
	if memories.count != 1 {
		panicInvalid(0, "memories", "the component's core modules have %d memories, but they must share exactly one", memories.count)
	}
	for _, f := range glue {
		l.addFunction(f.typeIndex, f.body)
	}
	exports := l.buildExportSection(handle, post)
	start := l.addStartFunction()

	out := append(make(wasmbin.Encoder, 0, len(l.codeSection.items)+len(data.items)+len(elements.items)+1<<20), "\x00asm\x01\x00\x00\x00"...)
	appendSection(&out, wasmbin.SectionType, l.typeSection)
	appendSection(&out, wasmbin.SectionImport, l.importSection)
	appendSection(&out, wasmbin.SectionFunction, l.functionSection)
	appendSection(&out, wasmbin.SectionTable, tables)
	appendSection(&out, wasmbin.SectionMemory, memories)
	appendSection(&out, wasmbin.SectionGlobal, l.globalSection)
	appendSection(&out, wasmbin.SectionExport, exports)
	appendIntegerSection(&out, wasmbin.SectionStart, start)
	appendSection(&out, wasmbin.SectionElement, elements)
	if data.count > 0 {
		appendIntegerSection(&out, wasmbin.SectionDataCount, &data.count)
	}
	appendSection(&out, wasmbin.SectionCode, l.codeSection)
	appendSection(&out, wasmbin.SectionData, data)
	return &Linked{Module: out, MissingImports: l.missingImports, modules: l.modules}
}

// dropUnusedModules removes modules that are unreferenced and have no side effects, such as stubs for missing imports.
func (l *linker) dropUnusedModules(handle, post *coreDefinition) {
	use := func(d *coreDefinition) {
		if d != nil && d.owner != nil {
			d.owner.referenced = true
		}
	}
	use(handle)
	use(post)
	use(l.callback)
	use(l.initializeFunc)
	use(l.initializePostReturn)
	var kept []*moduleInstance
	for _, m := range slices.Backward(l.modules) { // a module always precedes the modules that import from it
		if !m.referenced && m.startFunc == nil && len(m.imports[wasmbin.Table])+len(m.imports[wasmbin.Memory]) == 0 {
			continue
		}
		kept = append(kept, m)
		for _, list := range m.imports {
			for _, d := range list {
				use(d)
				if d.host != nil {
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
				h.replacedByTrap = h.replacedByTrap || h.returnsFromOtherExport()
				out = append(out, h)
				if !h.replacedByTrap {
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
		m.firstOutputIndex, m.firstDataIndex, m.firstElementIndex = base, data, elements
		base[wasmbin.Func] += uint32(len(m.funcTypeIndices))
		base[wasmbin.Table] += uint32(len(m.tables))
		base[wasmbin.Global] += uint32(len(m.globals))
		data += m.sectionItemCount(wasmbin.SectionData)
		elements += m.sectionItemCount(wasmbin.SectionElement)
	}
	return base
}

// addGlobals copies a module's globals. The globals of earlier modules must already be evaluated.
func (l *linker) addGlobals(m *moduleInstance) {
	for i := range m.globals {
		g := &m.globals[i]
		g.evaluatedInit = l.evalConstExpr(m, &g.initExpr)
		l.globalSection.appendItem(g.typ, g.evaluatedInit, []byte{opEnd})
	}
}

// sectionItemCount returns how many items a section has.
func (m *moduleInstance) sectionItemCount(id int) uint32 {
	if r := m.sections[id]; r.Pos < r.End {
		return r.U32()
	}
	return 0
}

// outputIndex returns a definition's index in the linked module.
func (l *linker) outputIndex(kind wasmbin.Kind, d *coreDefinition) uint32 {
	if d.host != nil {
		return d.host.outputIndex
	}
	return d.owner.firstOutputIndex[kind] + d.index
}

func (l *linker) internType(t []byte) uint32 {
	i, ok := l.typeIndexByEncoding[string(t)]
	if !ok {
		i = uint32(len(l.typeIndexByEncoding))
		l.typeIndexByEncoding[string(t)] = i
		l.typeSection.appendItem(t)
	}
	return i
}

// addElements copies a module's element segments, giving active ones an explicit table index.
func (l *linker) addElements(out *itemVector, m *moduleInstance) {
	m.forEachItem(wasmbin.SectionElement, func(r *wasmbin.Reader) {
		e := out.beginItem()
		flags := r.U32()
		active, expressions := flags&1 == 0, flags&4 != 0
		if active {
			e.U32(flags | 2)
			table := uint32(0)
			if flags&2 != 0 {
				table = r.U32()
			}
			e.U32(l.outputIndex(wasmbin.Table, m.lookupDef(wasmbin.Table, table)))
			*e = append(append(*e, l.evalConstExpr(m, r)...), opEnd)
		} else {
			e.U32(flags)
		}
		kind := byte(0) // the default element kind, funcref
		if flags&3 != 0 {
			kind = r.Byte()
		} else if expressions {
			kind = byte(wasmbin.FuncRef)
		}
		*e = append(*e, kind)
		n := r.U32()
		e.U32(n)
		for range n {
			if expressions {
				*e = append(append(*e, l.evalConstExpr(m, r)...), opEnd)
			} else {
				e.U32(l.outputIndex(wasmbin.Func, m.lookupDef(wasmbin.Func, r.U32())))
			}
		}
	})
}

func (l *linker) addData(out *itemVector, m *moduleInstance) {
	m.forEachItem(wasmbin.SectionData, func(r *wasmbin.Reader) {
		e := out.beginItem()
		flags := r.U32()
		if flags == 2 {
			r.U32() // memory index
		}
		e.U32(flags & 1)
		if flags != 1 {
			*e = append(append(*e, l.evalConstExpr(m, r)...), opEnd)
		}
		e.AppendName(r.RawName())
	})
}

// addCode copies the functions of a module.
func (l *linker) addCode(m *moduleInstance) {
	to := wasmbin.Relocation{
		Funcs:              l.outputIndices(m, wasmbin.Func, len(m.funcTypeIndices)),
		Tables:             l.outputIndices(m, wasmbin.Table, len(m.tables)),
		Globals:            l.outputIndices(m, wasmbin.Global, len(m.globals)),
		DataIndexOffset:    m.firstDataIndex,
		ElementIndexOffset: m.firstElementIndex,
	}
	for _, t := range m.types {
		to.Types = append(to.Types, l.internType(t))
	}
	for _, t := range m.funcTypeIndices {
		l.functionSection.beginItem().U32(to.Types[t])
	}
	if n := m.sectionItemCount(wasmbin.SectionCode); n > 0 {
		s := m.sections[wasmbin.SectionCode]
		size := s.End - s.Pos
		l.codeSection.items = to.AppendRelocatedCode(slices.Grow(l.codeSection.items, size+size/8), s.Data[s.Pos:s.End]) // the extra eighth allows for indices with longer encodings
		l.codeSection.count += n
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
