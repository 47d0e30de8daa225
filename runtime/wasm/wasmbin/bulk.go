package wasmbin

// Bulk memory opcodes, which follow opPrefixFC, and the instructions used to split them into chunks.
const (
	opMemoryInit = 8
	opMemoryCopy = 10
	opMemoryFill = 11

	opMemorySize = 0x3f
	opI32GtU     = 0x4b
	opI32LeU     = 0x4d
	opI64GtU     = 0x56
	opI32Add     = 0x6a
	opI32Sub     = 0x6b
	opI64Shl     = 0x86

	log2PageBytes = 16
)

// bulkMemoryOp identifies a bulk memory operation that can run for long, and so is replaced by a chunked helper
// function.
type bulkMemoryOp struct {
	op          byte
	dataSegment uint32 // the segment that memory.init copies from
}

// chunkedHelperIndex returns the index of the helper function for an operation, allocating one if needed.
func (w *rewriter) chunkedHelperIndex(b bulkMemoryOp) uint32 {
	i, ok := w.chunkedHelperByOp[b]
	if !ok {
		i = w.entryCheckFunc + 1 + uint32(len(w.chunkedBulkOps))
		w.chunkedBulkOps = append(w.chunkedBulkOps, b)
		w.chunkedHelperByOp[b] = i
	}
	return i
}

// findLargeSegments finds the passive segments that are longer than a chunk.
func (w *rewriter) findLargeSegments() {
	n := w.seekSection(SectionData)
	for i := range n {
		flags := w.U32()
		if flags == 2 {
			w.U32()
		}
		if flags != 1 {
			w.checkConstExpr()
		}
		size := w.U32()
		w.skip(size)
		if flags == 1 && size > bulkChunkBytes {
			w.largeSegmentSizes[i] = size
		}
	}
}

// chunkedHelperBody returns the body of a function (dest, source or value, length: i32) -> () that performs the
// operation in chunks and charges fuel before each one. An out-of-bounds operation is not split, because it must trap
// before modifying memory.
func (w *rewriter) chunkedHelperBody(b bulkMemoryOp) Encoder {
	const to, from, length = 0, 1, 2
	e := Encoder{0, opLoop, emptyBlockType, opBlock, emptyBlockType}
	do := func() {
		e = append(e, opPrefixFC, b.op)
		switch b.op {
		case opMemoryInit:
			e.U32(b.dataSegment)
			e = append(e, 0)
		case opMemoryCopy:
			e = append(e, 0, 0)
		case opMemoryFill:
			e = append(e, 0)
		}
	}
	exitIfOutOfBounds := func(local uint32, size func()) { // leaves the block if local + length > size
		e.appendOp(opLocalGet, local)
		e = append(e, opI64ExtendU)
		e.appendOp(opLocalGet, length)
		e = append(e, opI64ExtendU, opI64Add)
		size()
		e = append(e, opI64GtU)
		e.appendOp(opBrIf, 0)
	}
	move := func(op byte, local uint32) {
		e.appendOp(opLocalGet, local)
		e.appendConst(opI32Const, bulkChunkBytes)
		e = append(e, op)
		e.appendOp(opLocalSet, local)
	}
	memory := func() {
		e = append(e, opMemorySize, 0, opI64ExtendU)
		e.appendConst(opI64Const, log2PageBytes)
		e = append(e, opI64Shl)
	}

	e.appendOp(opLocalGet, length)
	e.appendConst(opI32Const, bulkChunkBytes)
	e = append(e, opI32LeU)
	e.appendOp(opBrIf, 0)
	exitIfOutOfBounds(to, memory)
	switch b.op {
	case opMemoryCopy:
		exitIfOutOfBounds(from, memory)
	case opMemoryInit:
		exitIfOutOfBounds(from, func() { e.appendConst(opI64Const, int64(w.largeSegmentSizes[b.dataSegment])) })
	}
	e.appendConst(opI32Const, bulkChunkBytes)
	e.appendOp(opCall, w.chargeBulkFunc)
	move(opI32Sub, length)
	if b.op == opMemoryCopy { // if dest > source, copy backwards so that unread source bytes are not overwritten
		e.appendOp(opLocalGet, to)
		e.appendOp(opLocalGet, from)
		e = append(e, opI32GtU, opIf, emptyBlockType)
		for _, local := range []uint32{to, from} {
			e.appendOp(opLocalGet, local)
			e.appendOp(opLocalGet, length)
			e = append(e, opI32Add)
		}
		e.appendConst(opI32Const, bulkChunkBytes)
		do()
		e.appendOp(opBr, 2)
		e = append(e, opEnd)
	}
	e.appendOp(opLocalGet, to)
	e.appendOp(opLocalGet, from)
	e.appendConst(opI32Const, bulkChunkBytes)
	do()
	move(opI32Add, to)
	if b.op != opMemoryFill {
		move(opI32Add, from)
	}
	e.appendOp(opBr, 1)
	e = append(e, opEnd)

	w.emitBulkCharge(&e, length)
	e.appendOp(opLocalGet, to)
	e.appendOp(opLocalGet, from)
	e.appendOp(opLocalGet, length)
	do()
	return append(e, opEnd, opEnd)
}
