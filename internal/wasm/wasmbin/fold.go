package wasmbin

import "fmt"

// minGlobalsToFold is the number of mutable globals from which folding is worth a second pass over a module. A statically
// linked program has a handful. One that is linked from shared libraries has hundreds, because they import each address
// as a mutable global.
const minGlobalsToFold = 32

// hasManyMutableGlobals reports whether foldGlobals applies to the module.
func (w *rewriter) hasManyMutableGlobals() bool {
	n := 0
	for _, mutable := range w.globalIsMutable {
		if mutable {
			n++
		}
	}
	return n >= minGlobalsToFold && len(w.globalIsMutable) == w.out.Globals // The host provides no globals to import.
}

// foldGlobals returns an equivalent module in which the i32 globals that no reachable function sets are constants, and
// unreachable functions only trap. After each call, wazero emits a load of every mutable global and only later drops the
// unused loads, which took most of the time and memory of compiling the Python engine.
//
// folded has the values of the globals that were mutable, by the names that they would have had in Rewritten.State.
func (w *rewriter) foldGlobals() (module []byte, folded map[string]uint64) {
	bodies := make([]reader, w.seekSection(secCode))
	for i := range bodies {
		size := w.u32()
		bodies[i] = reader{b: w.b, pos: w.pos, end: w.pos + int(size)}
		w.skip(size)
	}
	reachable, written := w.findReachable(bodies)

	var globals encoder
	count := w.seekSection(secGlobal)
	constants, folded := make([][]byte, count), map[string]uint64{}
	globals.u32(count)
	for i := range count {
		t, mutable, init := w.byte(), w.byte(), w.reader
		w.checkConstExpr()
		expr := w.b[init.pos:w.pos]
		if ValueType(t) == I32 && init.byte() == opI32Const && !written[i] {
			if mutable == 1 {
				folded[stateName(i)] = uint64(uint32(init.readSignedLEB(32)))
			}
			constants[i], mutable = expr[:len(expr)-1], 0
		}
		globals = append(append(globals, t, mutable), expr...)
	}

	code, body := make(encoder, 0, w.out.Code+w.out.Code/8), encoder{}
	code.u32(uint32(len(bodies)))
	for i, r := range bodies {
		if !reachable[i] {
			code = append(code, trapBody...)
			continue
		}
		copied := r.pos
		body = body[:0]
		r.forEachReference(func(op byte, index uint32, start, end int) {
			if op == opGlobalGet && constants[index] != nil {
				body, copied = append(append(body, w.b[copied:start]...), constants[index]...), end
			}
		})
		body = append(body, w.b[copied:r.end]...)
		code.u32(uint32(len(body)))
		code = append(code, body...)
	}
	return w.replaceSections(map[byte]encoder{secGlobal: globals, secCode: code}), folded
}

// stateName returns the name under which a mutable global is exported.
func stateName(global uint32) string { return fmt.Sprint(reservedExportPrefix, "g", global) }

// replaceSections returns the module with other contents for some of its sections.
func (w *rewriter) replaceSections(contents map[byte]encoder) []byte {
	out := encoder(append(make([]byte, 0, len(w.b)+w.out.Code/8), w.b[:8]...))
	for r := (reader{b: w.b, pos: 8, end: len(w.b)}); r.remaining() > 0; {
		id := r.byte()
		content := encoder(r.bytes(r.u32()))
		if other, ok := contents[id]; ok {
			content = other
		}
		out.appendSection(id, content)
	}
	return out
}

// findReachable reports which of the defined functions can run, and which globals they or the host can set.
func (w *rewriter) findReachable(bodies []reader) (reachable, written []bool) {
	reachable, written = make([]bool, len(bodies)), make([]bool, len(w.globalIsMutable))
	var queue []int
	reach := func(function uint32) {
		if i := int(function) - w.importedFuncCount; i >= 0 && !reachable[i] {
			reachable[i], queue = true, append(queue, i)
		}
	}
	if w.out.Start {
		reach(w.seekSection(secStart))
	}
	for range w.seekSection(secGlobal) {
		w.skip(2)
		w.reachConstExpr(reach)
	}
	for range w.seekSection(secExport) {
		w.readName()
		switch kind, i := Kind(w.byte()), w.u32(); kind {
		case Func:
			reach(i)
		case Global:
			written[i] = true
		}
	}
	for range w.seekSection(secElement) {
		w.reachElementSegment(reach)
	}
	for i := 0; i < len(queue); i++ {
		bodies[queue[i]].forEachReference(func(op byte, index uint32, _, _ int) {
			switch op {
			case opGlobalSet:
				written[index] = true
			case opCall, opRefFunc:
				reach(index)
			}
		})
	}
	return reachable, written
}

// reachConstExpr reads a constant expression and calls reach if it refers to a function.
func (w *rewriter) reachConstExpr(reach func(function uint32)) {
	if r := w.reader; r.byte() == opRefFunc {
		reach(r.u32())
	}
	w.checkConstExpr()
}

// reachElementSegment reads an element segment and calls reach for its functions. See checkElementSegment for the flags.
func (w *rewriter) reachElementSegment(reach func(function uint32)) {
	flags := w.u32()
	if flags&3 == 2 {
		w.u32()
	}
	if flags&1 == 0 {
		w.checkConstExpr()
	}
	if flags&3 != 0 {
		w.byte()
	}
	for range w.u32() {
		if flags&4 != 0 {
			w.reachConstExpr(reach)
		} else {
			reach(w.u32())
		}
	}
}

// forEachReference calls f for each instruction of a function body that names a function or a global.
func (r reader) forEachReference(f func(op byte, index uint32, start, end int)) {
	for range r.u32() {
		r.u32()
		r.pos++
	}
	for r.remaining() > 0 {
		start := r.pos
		switch op := r.byte(); op {
		case opCall, opRefFunc, opGlobalGet, opGlobalSet:
			index := r.u32()
			f(op, index, start, r.pos)
		default:
			r.skipAnyImmediates(opcodeImmediates[op])
		}
	}
}
