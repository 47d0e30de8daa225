package component

import (
	"slices"

	"github.com/perigee-edge/perigee/internal/wasmbin"
)

// linker joins core modules.
type linker struct {
	provided func(iface, name string) bool
	items    int // remaining budget of items
	size     int // remaining budget of core module bytes
	modules  []*module

	types           map[string]uint32 // output index per encoded type
	typeList        vector
	imports         vector
	funcs           vector // type indices of the defined functions
	bodies          vector
	globals         vector
	first           uint32 // index of the first function that is defined
	reallocSelector uint32 // index of the global that selects a realloc
	reallocs        []*def
	missing         []string

	initialize     *def // exported as Initialize; nil unless this is an engine without a program
	postInitialize *def // exported as PostInitialize; may be nil
}

// countItem counts one item against maxItems.
func (l *linker) countItem() {
	if l.items--; l.items < 0 {
		fail(0, "items", "the component has more than %d items", maxItems)
	}
}

// write builds the linked module.
func (l *linker) write(handle, post *def) *Linked {
	l.types = map[string]uint32{}
	l.dropUnusedModules(handle, post)
	hosts := l.hosts()
	glue := l.linkHostFuncs(hosts, l.assignIndices())
	var tables, memories, elements, data vector
	for _, m := range l.modules {
		l.addGlobals(m)
		l.addCode(m)
		for _, t := range m.tables {
			tables.put(t)
		}
		if m.memory != nil {
			memories.put(m.memory)
		}
		l.addElements(&elements, m)
		l.addData(&data, m)
	}
	if memories.n != 1 {
		fail(0, "memories", "the component's core modules have %d memories, but they must share exactly one", memories.n)
	}
	for _, f := range glue {
		l.function(f.typ, f.body)
	}
	exports := l.exports(handle, post)
	start := l.start()

	out := append(make(encoder, 0, len(l.bodies.items)+len(data.items)+len(elements.items)+1<<20), "\x00asm\x01\x00\x00\x00"...)
	out.section(secType, l.typeList)
	out.section(secImport, l.imports)
	out.section(secFunction, l.funcs)
	out.section(secTable, tables)
	out.section(secMemory, memories)
	out.section(secGlobal, l.globals)
	out.section(secExport, exports)
	out.number(secStart, start)
	out.section(secElement, elements)
	if data.n > 0 {
		out.number(secDataCount, &data.n)
	}
	out.section(secCode, l.bodies)
	out.section(secData, data)
	return &Linked{Module: out, Missing: l.missing}
}

// dropUnusedModules removes modules that are unreferenced and have no side effects, such as stubs for missing imports.
func (l *linker) dropUnusedModules(handle, post *def) {
	use := func(d *def) {
		if d != nil && d.in != nil {
			d.in.used = true
		}
	}
	use(handle)
	use(post)
	use(l.initialize)
	use(l.postInitialize)
	var kept []*module
	for _, m := range slices.Backward(l.modules) { // a module always precedes its users
		if !m.used && m.start == nil && len(m.imports[wasmbin.Table])+len(m.imports[wasmbin.Memory]) == 0 {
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

// hosts returns the distinct imported host functions.
func (l *linker) hosts() (out []*host) {
	seen := map[*host]bool{}
	for _, m := range l.modules {
		for _, d := range m.imports[wasmbin.Func] {
			if h := d.host; h != nil && !seen[h] {
				seen[h] = true
				out = append(out, h)
				if !h.absent {
					l.first++
				}
			}
		}
	}
	return out
}

// assignIndices assigns output indices to each module's definitions and returns the totals per kind.
func (l *linker) assignIndices() (base [4]uint32) {
	base[wasmbin.Func] = l.first
	data, elements := uint32(0), uint32(0)
	for _, m := range l.modules {
		m.base, m.data, m.elem = base, data, elements
		base[wasmbin.Func] += uint32(len(m.funcs))
		base[wasmbin.Table] += uint32(len(m.tables))
		base[wasmbin.Global] += uint32(len(m.globals))
		data += m.count(secData)
		elements += m.count(secElement)
	}
	return base
}

// addGlobals copies a module's globals. The globals of earlier modules must already be evaluated.
func (l *linker) addGlobals(m *module) {
	for i := range m.globals {
		g := &m.globals[i]
		g.value = l.constant(m, &g.init)
		l.globals.put(g.typ, g.value, []byte{opEnd})
	}
}

// count returns how many items a section has.
func (m *module) count(id int) uint32 {
	if r := m.section[id]; r.pos < r.end {
		return r.u32()
	}
	return 0
}

// index returns a definition's index in the linked module.
func (l *linker) index(kind wasmbin.Kind, d *def) uint32 {
	if d.host != nil {
		return d.host.called
	}
	return d.in.base[kind] + d.index
}

func (l *linker) typeOf(t []byte) uint32 {
	i, ok := l.types[string(t)]
	if !ok {
		i = uint32(len(l.types))
		l.types[string(t)] = i
		l.typeList.put(t)
	}
	return i
}

// addElements copies a module's element segments, giving active ones an explicit table index.
func (l *linker) addElements(out *vector, m *module) {
	m.each(secElement, func(r *reader) {
		e := out.add()
		flags := r.u32()
		active, expressions := flags&1 == 0, flags&4 != 0
		if active {
			e.u32(flags | 2)
			table := uint32(0)
			if flags&2 != 0 {
				table = r.u32()
			}
			e.u32(l.index(wasmbin.Table, m.def(wasmbin.Table, table)))
			*e = append(append(*e, l.constant(m, r)...), opEnd)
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
				*e = append(append(*e, l.constant(m, r)...), opEnd)
			} else {
				e.u32(l.index(wasmbin.Func, m.def(wasmbin.Func, r.u32())))
			}
		}
	})
}

func (l *linker) addData(out *vector, m *module) {
	m.each(secData, func(r *reader) {
		e := out.add()
		flags := r.u32()
		if flags == 2 {
			r.u32() // memory index
		}
		e.u32(flags & 1)
		if flags != 1 {
			*e = append(append(*e, l.constant(m, r)...), opEnd)
		}
		e.name(r.name())
	})
}

// addCode copies the functions of a module.
func (l *linker) addCode(m *module) {
	to := wasmbin.Relocation{
		Funcs: l.indices(m, wasmbin.Func, len(m.funcs)), Tables: l.indices(m, wasmbin.Table, len(m.tables)),
		Globals: l.indices(m, wasmbin.Global, len(m.globals)), Data: m.data, Elements: m.elem,
	}
	for _, t := range m.types {
		to.Types = append(to.Types, l.typeOf(t))
	}
	for _, t := range m.funcs {
		l.funcs.add().u32(to.Types[t])
	}
	if n := m.count(secCode); n > 0 {
		s := m.section[secCode]
		size := s.end - s.pos
		l.bodies.items = to.Code(slices.Grow(l.bodies.items, size+size/8), s.b[s.pos:s.end]) // indices may get longer
		l.bodies.n += n
	}
}

// indices maps a module's imported and defined items of one kind to their output indices.
func (l *linker) indices(m *module, kind wasmbin.Kind, defined int) []uint32 {
	out := make([]uint32, len(m.imports[kind])+defined)
	for i := range out {
		out[i] = l.index(kind, m.def(kind, uint32(i)))
	}
	return out
}
