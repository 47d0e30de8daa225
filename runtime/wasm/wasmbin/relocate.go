package wasmbin

// Relocation maps a module's indices to those of the module it is linked into.
type Relocation struct {
	Types, Funcs, Tables, Globals       []uint32 // new index for each old index, imports first
	DataIndexOffset, ElementIndexOffset uint32   // offsets added to segment indices
}

// AppendRelocatedCode appends a code section's function bodies to out, relocating their indices. The module must have passed Check.
func (l *Relocation) AppendRelocatedCode(out, section []byte) []byte {
	r := Reader{Data: section, End: len(section)}
	e := Encoder(out)
	var body Encoder
	for n := r.U32(); n > 0; n-- {
		size := r.U32()
		r.End = r.Pos + int(size)
		body = l.relocateBody(body[:0], &r)
		e.U32(uint32(len(body)))
		e = append(e, body...)
		r.End = len(section)
	}
	return e
}

// relocateBody copies one function up to the reader's end.
func (l *Relocation) relocateBody(out Encoder, r *Reader) Encoder {
	from := r.Pos // start of the pending bytes to copy unchanged
	for groups := r.U32(); groups > 0; groups-- {
		r.U32()
		r.Pos++
	}
	for r.Pos < r.End {
		at := r.Pos
		op := r.Byte()
		kind := opcodeImmediates[op]
		switch kind {
		case immBlockType:
			if t := r.readSignedLEB(33); t >= 0 {
				out = append(append(out, r.Data[from:at]...), op)
				out.appendSignedLEB(int64(l.Types[t]))
				from = r.Pos
			}
			continue
		case immLabel:
			r.U32()
			continue
		case immBrTable:
			for n := r.U32() + 1; n > 0; n-- {
				r.U32()
			}
			continue
		case immCall, immRefFunc, immCallIndirect, immGlobalIndex, immTableIndex:
		case immPrefixFC:
			switch sub := r.U32(); {
			case sub == 10: // memory.copy
				r.Pos += 2
				continue
			case sub == 11: // memory.fill
				r.Pos++
				continue
			case sub < 8: // conversions
				continue
			}
			r.Pos = at + 1
		default:
			r.skipImmediates(kind)
			continue
		}
		out = append(append(out, r.Data[from:at]...), op)
		switch kind {
		case immCall, immRefFunc:
			out.U32(l.Funcs[r.U32()])
		case immCallIndirect:
			out.U32(l.Types[r.U32()])
			out.U32(l.Tables[r.U32()])
		case immGlobalIndex:
			out.U32(l.Globals[r.U32()])
		case immTableIndex:
			out.U32(l.Tables[r.U32()])
		case immPrefixFC:
			l.relocateFCInstruction(&out, r)
		}
		from = r.Pos
	}
	return append(out, r.Data[from:r.End]...)
}

// relocateFCInstruction copies an instruction after 0xfc that names segments or tables.
func (l *Relocation) relocateFCInstruction(out *Encoder, r *Reader) {
	op := r.U32()
	out.U32(op)
	switch op {
	case 8: // memory.init
		out.U32(l.DataIndexOffset + r.U32())
		*out = append(*out, r.Byte())
	case 9: // data.drop
		out.U32(l.DataIndexOffset + r.U32())
	case 12: // table.init
		out.U32(l.ElementIndexOffset + r.U32())
		out.U32(l.Tables[r.U32()])
	case 13: // elem.drop
		out.U32(l.ElementIndexOffset + r.U32())
	case 14: // table.copy
		out.U32(l.Tables[r.U32()])
		out.U32(l.Tables[r.U32()])
	case 15, 16, 17: // table.grow, table.size, table.fill
		out.U32(l.Tables[r.U32()])
	}
}
