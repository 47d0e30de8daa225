package wasmbin

import "encoding/binary"

// Encoder is an output buffer for the WebAssembly binary format.
type Encoder []byte

// U32 appends an unsigned LEB128.
func (e *Encoder) U32(v uint32) { *e = binary.AppendUvarint(*e, uint64(v)) }

// appendSignedLEB appends a signed LEB128.
func (e *Encoder) appendSignedLEB(v int64) {
	for {
		c := byte(v & 0x7f)
		v >>= 7
		if (v == 0 && c&0x40 == 0) || (v == -1 && c&0x40 != 0) {
			*e = append(*e, c)
			return
		}
		*e = append(*e, c|0x80)
	}
}

// AppendName appends a string with its length.
func (e *Encoder) AppendName(s string) {
	e.U32(uint32(len(s)))
	*e = append(*e, s...)
}

func (e *Encoder) appendExportDesc(k Kind, i uint32) {
	*e = append(*e, byte(k))
	e.U32(i)
}

// appendSection appends a section, unless it is empty.
func (e *Encoder) appendSection(id byte, content Encoder) {
	if len(content) == 0 {
		return
	}
	*e = append(*e, id)
	e.U32(uint32(len(content)))
	*e = append(*e, content...)
}

// appendOp appends an instruction with an index.
func (e *Encoder) appendOp(op byte, index uint32) {
	*e = append(*e, op)
	e.U32(index)
}

// appendConst appends i32.const or i64.const.
func (e *Encoder) appendConst(op byte, v int64) {
	*e = append(*e, op)
	e.appendSignedLEB(v)
}
