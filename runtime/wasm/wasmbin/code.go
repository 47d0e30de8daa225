package wasmbin

const (
	opIf   = 0x04
	opElse = 0x05

	opMemoryGrow = 0x40
)

func (c *moduleChecker) checkCodeSection() {
	n := c.readCount(maxFunctions, 3)
	if int(n) != c.out.Functions {
		c.fail(c.Pos, "section", "the module declares %d functions but has %d function bodies", c.out.Functions, n)
	}
	sectionEnd := c.End
	allLocals, most := uint64(0), maxTotalLocals(c.remaining())
	for i := range int(n) {
		at := c.Pos
		size := c.U32()
		if int64(size) > int64(c.remaining()) {
			c.fail(at, "truncated", "function body declares %d bytes, but only %d remain", size, c.remaining())
		}
		c.checkLimit(at, maxBodyBytes, uint64(size))
		c.End = c.Pos + int(size)
		allLocals += c.checkBody(at, c.types[c.funcTypeIndices[c.importedFuncCount+i]])
		c.checkLimit(at, most, allLocals)
		c.End = sectionEnd
		c.out.Code += int(size)
		c.out.LargestBody = max(c.out.LargestBody, int(size))
	}
	c.funcBodyCount = int(n)
}

// checkBody checks one function body and returns its number of locals.
func (c *moduleChecker) checkBody(at int, t FuncType) uint64 {
	locals := uint64(len(t.Params))
	for groups := c.readCount(maxLocals, 2); groups > 0; groups-- {
		at := c.Pos
		locals += uint64(c.U32())
		c.checkLimit(at, maxLocals, locals)
		c.readValueType()
	}
	c.costEstimator.beginFunction(locals)
	c.blocksOpened = 0
	for len(c.costEstimator.blocks) > 0 {
		at := c.Pos
		op := c.Byte()
		c.checkInstruction(at, op, opcodeImmediates[op], locals)
	}
	if c.Pos != c.End {
		c.fail(c.Pos, "section", "a function body has %d extra bytes after its final end instruction", c.End-c.Pos)
	}
	c.checkLimit(at, maxBlocksTimesLocals, c.blocksOpened*locals)
	c.compileSteps += c.costEstimator.totalSteps() + compileStepsPerType*float64(len(c.types))
	c.checkLimit(at, maxCompileSteps(len(c.Data)), uint64(c.compileSteps))
	return locals
}

func (c *moduleChecker) checkInstruction(at int, op byte, kind immediateKind, locals uint64) {
	switch kind {
	case immNone:
	case immLocalIndex:
		c.costEstimator.recordLocalAccess(op, c.readIndex("local", int(locals)))
	case immI32:
		c.readSignedLEB(32)
	case immI64:
		c.readSignedLEB(64)
	case immMemArg, immMemArg2, immMemArg4, immMemArg8, immMemArg16:
		c.checkMemArg(kind - immMemArg)
	case immGlobalIndex:
		c.readIndex("global", len(c.globalIsMutable))
	case immCall:
		c.readIndex("function", len(c.funcTypeIndices))
	case immLabel:
		c.costEstimator.recordBranch(c.readIndex("label", len(c.costEstimator.blocks)))
		c.costEstimator.beginBlockAfterBranch()
	case immBlockType:
		c.checkBlockType()
		c.costEstimator.openBlock(op)
		c.blocksOpened++
		c.checkLimit(at, maxBlockNesting, uint64(len(c.costEstimator.blocks)))
	case immElse:
		if c.costEstimator.blocks[len(c.costEstimator.blocks)-1].op != opIf {
			c.fail(at, "block", "an else instruction has no matching if")
		}
		c.costEstimator.beginElse()
	case immEnd:
		c.costEstimator.closeBlock()
	case immBrTable:
		for n := c.readCount(maxBrTableTargets, 1) + 1; n > 0; n-- {
			c.costEstimator.recordBranch(c.readIndex("label", len(c.costEstimator.blocks)))
		}
	case immCallIndirect:
		c.readTypeIndex()
		at := c.Pos
		if t := c.readIndex("table", len(c.tables)); c.tables[t] != FuncRef {
			c.fail(at, "type", "call_indirect uses a table of type %s; want funcref", c.tables[t])
		}
	case immF32:
		c.skip(4)
	case immF64:
		c.skip(8)
	case immMemoryIndex:
		c.requireMemory(at)
		if i := c.Byte(); i != 0 {
			c.rejectProposal(at, "multi-memory")
		}
		c.out.GrowsMemory = c.out.GrowsMemory || op == opMemoryGrow
	case immTableIndex:
		c.readIndex("table", len(c.tables))
	case immRefNull:
		c.readRefType()
	case immRefFunc:
		c.readIndex("function", len(c.funcTypeIndices))
	case immSelectTypes:
		if n := c.U32(); n != 1 {
			c.fail(at, "type", "a select instruction declares %d result types; want 1", n)
		}
		c.readValueType()
	case immPrefixFC:
		c.checkFCInstruction(at)
	case immPrefixFD:
		c.checkVectorInstruction(at)
	case proposalExceptions, proposalTailCalls, proposalGC, proposalThreads:
		c.rejectProposal(at, kind.proposalName())
	default:
		c.fail(at, "opcode", "instruction 0x%02x is unknown", op)
	}
}

// checkBlockType reads the type of a block: empty, one value, or a function type.
func (c *moduleChecker) checkBlockType() {
	at := c.Pos
	if b := c.Byte(); b == 0x40 {
		return
	} else if b >= 0x41 && b < 0x80 { // a negative number of one byte: a value type
		c.checkValueType(at, b)
		return
	}
	c.Pos = at
	i := c.readSignedLEB(33)
	if i < 0 || i >= int64(len(c.types)) {
		c.fail(at, "index", "type index %d is out of range (%d defined)", i, len(c.types))
	}
	c.checkLimit(at, maxBlockParams, uint64(len(c.types[i].Params)))
}

func (c *moduleChecker) requireMemory(at int) {
	if c.out.Memory == nil {
		c.fail(at, "index", "the module uses a memory instruction but has no memory")
	}
}

// checkMemArg reads alignment and offset of a load or store of 1<<size bytes.
func (c *moduleChecker) checkMemArg(size immediateKind) {
	at := c.Pos
	c.requireMemory(at)
	align := c.U32()
	if align&0x40 != 0 && align < 0x80 {
		c.rejectProposal(at, "multi-memory")
	}
	if align > uint32(size) {
		c.fail(at, "alignment", "a memory access declares an alignment of 2^%d bytes, which exceeds its size of 2^%d bytes", align, size)
	}
	c.U32()
}

// checkFCInstruction reads an instruction after 0xfc: saturating conversions, bulk memory, tables.
func (c *moduleChecker) checkFCInstruction(at int) {
	switch op := c.U32(); op {
	case 0, 1, 2, 3, 4, 5, 6, 7:
	case 8: // memory.init
		c.checkDataIndex()
		c.checkMemoryIndex(at)
	case 9: // data.drop
		c.checkDataIndex()
	case 10: // memory.copy
		c.checkMemoryIndex(at)
		c.checkMemoryIndex(at)
	case 11: // memory.fill
		c.checkMemoryIndex(at)
	case 12: // table.init
		c.readIndex("element segment", c.elementSegmentCount)
		c.readIndex("table", len(c.tables))
	case 13: // elem.drop
		c.readIndex("element segment", c.elementSegmentCount)
	case 14: // table.copy
		c.readIndex("table", len(c.tables))
		c.readIndex("table", len(c.tables))
	case 15: // table.grow
		c.readIndex("table", len(c.tables))
		c.out.GrowsTable = true
	case 16, 17: // table.size, table.fill
		c.readIndex("table", len(c.tables))
	default:
		c.fail(at, "opcode", "instruction 0xfc 0x%02x is unknown", op)
	}
}

func (c *moduleChecker) checkMemoryIndex(at int) {
	c.requireMemory(at)
	if c.Byte() != 0 {
		c.rejectProposal(at, "multi-memory")
	}
}

func (c *moduleChecker) checkDataIndex() {
	if c.declaredDataCount < 0 {
		c.fail(c.Pos, "section", "an instruction refers to a data segment, but the module has no data count section")
	}
	c.readIndex("data segment", c.declaredDataCount)
}

// checkVectorInstruction reads an instruction after 0xfd.
func (c *moduleChecker) checkVectorInstruction(at int) {
	op := c.U32()
	if op >= 0x100 && op <= 0x12f {
		c.rejectProposal(at, "relaxed-simd")
	}
	if op > 0xff {
		c.fail(at, "opcode", "instruction 0xfd 0x%02x is unknown", op)
	}
	// wazero takes the first byte for the opcode and the rest for further instructions. With padding, it would run the
	// immediates as code, which Rewrite has neither metered nor protected.
	if c.Data[c.Pos-1] == 0 && c.Pos-at > 2 {
		c.fail(at, "leb128", "the opcode of instruction 0xfd 0x%02x is padded, which the compiler does not support; use its shortest encoding", op)
	}
	switch kind := vectorOpcodeImmediates[op]; kind {
	case immNone:
	case immMemArg, immMemArg2, immMemArg4, immMemArg8, immMemArg16:
		c.checkMemArg(kind - immMemArg)
	case immV128:
		c.skip(16)
	case immShuffle:
		for range 16 {
			c.checkLaneIndex(32)
		}
	case immLane2, immLane4, immLane8, immLane16:
		c.checkLaneIndex(2 << (kind - immLane2))
	case immMemLane, immMemLane16, immMemLane32, immMemLane64:
		c.checkMemArg(kind - immMemLane)
		c.checkLaneIndex(16 >> (kind - immMemLane))
	default:
		c.fail(at, "opcode", "instruction 0xfd 0x%02x is unknown", op)
	}
}

func (c *moduleChecker) checkLaneIndex(n byte) {
	at := c.Pos
	if l := c.Byte(); l >= n {
		c.fail(at, "index", "lane index %d is out of range (%d lanes)", l, n)
	}
}
