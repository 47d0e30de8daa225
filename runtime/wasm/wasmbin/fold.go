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
	bodies := make([]Reader, w.seekSection(SectionCode))
	for i := range bodies {
		size := w.U32()
		bodies[i] = Reader{Data: w.Data, Pos: w.Pos, End: w.Pos + int(size)}
		w.skip(size)
	}
	reachable, written := w.findReachable(bodies)

	var globals Encoder
	count := w.seekSection(SectionGlobal)
	constants, folded := make([][]byte, count), map[string]uint64{}
	globals.U32(count)
	for i := range count {
		t, mutable, init := w.Byte(), w.Byte(), w.Reader
		w.checkConstExpr()
		expr := w.Data[init.Pos:w.Pos]
		if ValueType(t) == I32 && init.Byte() == opI32Const && !written[i] {
			if mutable == 1 {
				folded[stateName(i)] = uint64(uint32(init.readSignedLEB(32)))
			}
			constants[i], mutable = expr[:len(expr)-1], 0
		}
		globals = append(append(globals, t, mutable), expr...)
	}

	code, body := make(Encoder, 0, w.out.Code+w.out.Code/8), Encoder{}
	code.U32(uint32(len(bodies)))
	for i, r := range bodies {
		if !reachable[i] {
			code = append(code, trapBody...)
			continue
		}
		copied := r.Pos
		body = body[:0]
		r.forEachReference(func(op byte, index uint32, start, end int) {
			if op == opGlobalGet && constants[index] != nil {
				body, copied = append(append(body, w.Data[copied:start]...), constants[index]...), end
			}
		})
		body = append(body, w.Data[copied:r.End]...)
		code.U32(uint32(len(body)))
		code = append(code, body...)
	}
	return w.replaceSections(map[byte]Encoder{SectionGlobal: globals, SectionCode: code}), folded
}

// stateName returns the name under which a mutable global is exported.
func stateName(global uint32) string { return fmt.Sprint(reservedExportPrefix, "g", global) }

// replaceSections returns the module with other contents for some of its sections.
func (w *rewriter) replaceSections(contents map[byte]Encoder) []byte {
	out := Encoder(append(make([]byte, 0, len(w.Data)+w.out.Code/8), w.Data[:8]...))
	for r := (Reader{Data: w.Data, Pos: 8, End: len(w.Data)}); r.remaining() > 0; {
		id := r.Byte()
		content := Encoder(r.Bytes(r.U32()))
		if other, ok := contents[id]; ok {
			content = other
		}
		out.appendSection(id, content)
	}
	return out
}

// findReachable reports which of the defined functions can run, and which globals they or the host can set.
func (w *rewriter) findReachable(bodies []Reader) (reachable, written []bool) {
	reachable, written = make([]bool, len(bodies)), make([]bool, len(w.globalIsMutable))
	var queue []int
	reach := func(function uint32) {
		if i := int(function) - w.importedFuncCount; i >= 0 && !reachable[i] {
			reachable[i], queue = true, append(queue, i)
		}
	}
	if w.out.Start {
		reach(w.seekSection(SectionStart))
	}
	for range w.seekSection(SectionGlobal) {
		w.skip(2)
		w.reachConstExpr(reach)
	}
	for range w.seekSection(SectionExport) {
		w.readName()
		switch kind, i := Kind(w.Byte()), w.U32(); kind {
		case Func:
			reach(i)
		case Global:
			written[i] = true
		}
	}
	for range w.seekSection(SectionElement) {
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
	if r := w.Reader; r.Byte() == opRefFunc {
		reach(r.U32())
	}
	w.checkConstExpr()
}

// reachElementSegment reads an element segment and calls reach for its functions. See checkElementSegment for the flags.
func (w *rewriter) reachElementSegment(reach func(function uint32)) {
	flags := w.U32()
	if flags&3 == 2 {
		w.U32()
	}
	if flags&1 == 0 {
		w.checkConstExpr()
	}
	if flags&3 != 0 {
		w.Byte()
	}
	for range w.U32() {
		if flags&4 != 0 {
			w.reachConstExpr(reach)
		} else {
			reach(w.U32())
		}
	}
}

// forEachReference calls f for each instruction of a function body that names a function or a global.
func (r Reader) forEachReference(f func(op byte, index uint32, start, end int)) {
	for range r.U32() {
		r.U32()
		r.Pos++
	}
	for r.remaining() > 0 {
		start := r.Pos
		switch op := r.Byte(); op {
		case opCall, opRefFunc, opGlobalGet, opGlobalSet:
			index := r.U32()
			f(op, index, start, r.Pos)
		default:
			r.skipAnyImmediates(opcodeImmediates[op])
		}
	}
}
