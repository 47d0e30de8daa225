package wasmbin

// Relocation maps a module's indices to those of the module it is linked into.
type Relocation struct {
	Types, Funcs, Tables, Globals       []uint32 // new index for each old index, imports first
	DataIndexOffset, ElementIndexOffset uint32   // offsets added to segment indices
}

// AppendRelocatedCode appends a code section's function bodies to out, relocating their indices. The module must have passed Check.
func (l *Relocation) AppendRelocatedCode(out, section []byte) []byte {
	r := reader{b: section, end: len(section)}
	e := encoder(out)
	var body encoder
	for n := r.u32(); n > 0; n-- {
		size := r.u32()
		r.end = r.pos + int(size)
		body = l.relocateBody(body[:0], &r)
		e.u32(uint32(len(body)))
		e = append(e, body...)
		r.end = len(section)
	}
	return e
}

// relocateBody copies one function up to the reader's end.
func (l *Relocation) relocateBody(out encoder, r *reader) encoder {
	from := r.pos // start of the pending bytes to copy unchanged
	for groups := r.u32(); groups > 0; groups-- {
		r.u32()
		r.pos++
	}
	for r.pos < r.end {
		at := r.pos
		op := r.byte()
		kind := opcodeImmediates[op]
		switch kind {
		case immBlockType:
			if t := r.readSignedLEB(33); t >= 0 {
				out = append(append(out, r.b[from:at]...), op)
				out.appendSignedLEB(int64(l.Types[t]))
				from = r.pos
			}
			continue
		case immLabel:
			r.u32()
			continue
		case immBrTable:
			for n := r.u32() + 1; n > 0; n-- {
				r.u32()
			}
			continue
		case immCall, immRefFunc, immCallIndirect, immGlobalIndex, immTableIndex:
		case immPrefixFC:
			switch sub := r.u32(); {
			case sub == 10: // memory.copy
				r.pos += 2
				continue
			case sub == 11: // memory.fill
				r.pos++
				continue
			case sub < 8: // conversions
				continue
			}
			r.pos = at + 1
		default:
			r.skipImmediates(kind)
			continue
		}
		out = append(append(out, r.b[from:at]...), op)
		switch kind {
		case immCall, immRefFunc:
			out.u32(l.Funcs[r.u32()])
		case immCallIndirect:
			out.u32(l.Types[r.u32()])
			out.u32(l.Tables[r.u32()])
		case immGlobalIndex:
			out.u32(l.Globals[r.u32()])
		case immTableIndex:
			out.u32(l.Tables[r.u32()])
		case immPrefixFC:
			l.relocateFCInstruction(&out, r)
		}
		from = r.pos
	}
	return append(out, r.b[from:r.end]...)
}

// relocateFCInstruction copies an instruction after 0xfc that names segments or tables.
func (l *Relocation) relocateFCInstruction(out *encoder, r *reader) {
	op := r.u32()
	out.u32(op)
	switch op {
	case 8: // memory.init
		out.u32(l.DataIndexOffset + r.u32())
		*out = append(*out, r.byte())
	case 9: // data.drop
		out.u32(l.DataIndexOffset + r.u32())
	case 12: // table.init
		out.u32(l.ElementIndexOffset + r.u32())
		out.u32(l.Tables[r.u32()])
	case 13: // elem.drop
		out.u32(l.ElementIndexOffset + r.u32())
	case 14: // table.copy
		out.u32(l.Tables[r.u32()])
		out.u32(l.Tables[r.u32()])
	case 15, 16, 17: // table.grow, table.size, table.fill
		out.u32(l.Tables[r.u32()])
	}
}
