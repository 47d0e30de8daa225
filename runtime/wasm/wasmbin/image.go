package wasmbin

// extractDataSegments moves active data segments into the memory image and returns the remaining data section.
func (w *rewriter) extractDataSegments() Encoder {
	n := w.seekSection(SectionData)
	var e Encoder
	e.U32(n)
	for range n {
		at := w.Pos
		flags := w.U32()
		if flags == 1 {
			content := w.Bytes(w.U32())
			e = append(e, 1)
			e.U32(uint32(len(content)))
			e = append(e, content...)
			continue
		}
		if flags == 2 {
			w.U32() // memory index, always 0
		}
		offset := w.readSegmentOffset()
		content := w.Bytes(w.U32())
		if size := uint64(w.out.Memory.Min) << 16; uint64(offset)+uint64(len(content)) > size {
			w.fail(at, "data", "a data segment of %d bytes at offset %d lies outside the memory of %d bytes", len(content), offset, size)
		}
		if len(content) > 0 {
			w.result.Image = append(w.result.Image, MemoryChunk{Offset: offset, Bytes: content})
		}
		e = append(e, 1, 0)
	}
	return e
}

// readSegmentOffset evaluates an active segment's offset. global.get is rejected, because the host provides no globals
// to import.
func (w *rewriter) readSegmentOffset() uint32 {
	at := w.Pos
	if op := w.Byte(); op != 0x41 {
		w.fail(at, "const-expr", "the offset of a data segment is instruction 0x%02x; want i32.const", op)
	}
	v := w.readSignedLEB(32)
	w.Byte() // end
	return uint32(v)
}
