package wasmbin

// checkElementSegment reads one element segment. In its flags, bit 0 marks a passive or declarative segment. Bit 1
// marks an explicit table index if the segment is active, and otherwise a declarative segment. Bit 2 means that the
// items are expressions.
func (c *moduleChecker) checkElementSegment() {
	at := c.Pos
	flags := c.U32()
	if flags > 7 {
		c.fail(at, "type", "element segment flags %d are unknown", flags)
	}
	if flags&1 == 0 {
		table := uint32(0)
		if flags&2 != 0 {
			table = c.U32()
		}
		if int64(table) >= int64(len(c.tables)) {
			c.fail(at, "index", "table index %d is out of range (%d defined)", table, len(c.tables))
		}
		c.checkConstExpr()
	}
	if flags&3 != 0 {
		at := c.Pos
		if flags&4 != 0 {
			c.readRefType()
		} else if kind := c.Byte(); kind != 0 {
			c.fail(at, "type", "element kind 0x%02x is unknown", kind)
		}
	}
	at = c.Pos
	n := c.readCount(maxElemItems, 1)
	c.elementItemCount += uint64(n)
	c.checkLimit(at, maxElemItems, c.elementItemCount)
	for range n {
		if flags&4 != 0 {
			c.checkConstExpr()
		} else {
			c.readIndex("function", len(c.funcTypeIndices))
		}
	}
	c.elementSegmentCount++
}

func (c *moduleChecker) checkDataSegment() {
	at := c.Pos
	flags := c.U32()
	switch flags {
	case 0, 1:
	case 2:
		c.readIndex("memory", c.memoryCount())
	default:
		c.fail(at, "type", "data segment flags %d are unknown", flags)
	}
	if flags != 1 {
		if c.out.Memory == nil {
			c.fail(at, "index", "the module has an active data segment but no memory")
		}
		c.checkConstExpr()
	}
	c.skip(c.U32())
}

// checkConstExpr reads a constant expression. WebAssembly 2.0 allows only one instruction, but modules that will be
// linked may use arithmetic, which the linker evaluates.
func (c *moduleChecker) checkConstExpr() {
	c.checkConstInstruction()
	for c.willBeLinked && c.remaining() > 0 && c.Data[c.Pos] != 0x0b {
		switch c.Data[c.Pos] {
		case 0x6a, 0x6b, 0x6c, 0x7c, 0x7d, 0x7e: // add, sub, mul
			c.Pos++
		default:
			c.checkConstInstruction()
		}
	}
	at := c.Pos
	switch op := c.Byte(); op {
	case 0x0b:
	case 0x41, 0x42, 0x23, 0x6a, 0x6b, 0x6c, 0x7c, 0x7d, 0x7e:
		c.rejectProposal(at, "extended-const")
	default:
		c.fail(at, "const-expr", "unexpected opcode 0x%02x after a constant; want end", op)
	}
}

// checkConstInstruction reads one constant instruction.
func (c *moduleChecker) checkConstInstruction() {
	at := c.Pos
	switch op := c.Byte(); op {
	case 0x23: // global.get
		if i := c.readIndex("global", len(c.globalIsMutable)); c.globalIsMutable[i] {
			c.fail(at, "const-expr", "constant expression refers to mutable global %d", i)
		}
	case 0x41:
		c.readSignedLEB(32)
	case 0x42:
		c.readSignedLEB(64)
	case 0x43:
		c.skip(4)
	case 0x44:
		c.skip(8)
	case 0xd0:
		c.readRefType()
	case 0xd2:
		c.readIndex("function", len(c.funcTypeIndices))
	case 0xfd:
		if sub := c.U32(); sub != 0x0c {
			c.fail(at, "const-expr", "vector instruction 0x%x is not constant", sub)
		}
		c.skip(16)
	default:
		c.fail(at, "const-expr", "instruction 0x%02x is not constant", op)
	}
}
