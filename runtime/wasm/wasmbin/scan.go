package wasmbin

// rewritePoint is a branch, a branch target or an instruction that must be rewritten. Its segment is the straight-line
// code after the previous point, up to and including this one.
type rewritePoint struct {
	offset, nextOffset int // offsets of this instruction and the next
	op                 byte
	labelOrFuncIndex   uint32 // label or function index; for a bulk operation, its helper function or 0
	segmentFuelCost    int64  // fuel cost of the code since the previous point
	fuelToCharge       int64  // fuel charged right after the previous point
	endsLoop           bool
	skipFuelPrepayment bool // this ends a block whose branches do not charge fuel in advance for the code after it
	endsFunction       bool
	hasEntryShortcut   bool // see emitEntryShortcut
}

// openBlock is an entry on the control stack during scanRewritePoints.
type openBlock struct {
	rewritePointIndex  int // index of the block's opening point
	loopDepth          int // loop nesting depth, including this block
	skipFuelPrepayment bool
}

// scanRewritePoints collects a function's rewritePoints and returns its total fuel cost.
func (f *funcRewriter) scanRewritePoints() (total int64) {
	f.rewritePoints, f.openBlocks = f.rewritePoints[:0], f.openBlocks[:0]
	cost := int64(0)
	for {
		p := rewritePoint{offset: f.Pos}
		p.op = f.Byte()
		more, found := f.scanInstruction(&p)
		f.secondLastOffset, f.lastOffset = f.lastOffset, p.offset
		cost += more
		if !found {
			continue
		}
		f.pastOpening = f.pastOpening || (p.op != opBlock && p.op != opLoop)
		p.nextOffset, p.segmentFuelCost = f.Pos, cost
		f.rewritePoints = append(f.rewritePoints, p)
		total, cost = total+cost, 0
		if p.endsFunction {
			return total
		}
	}
}

// scanInstruction reads one instruction, and returns its fuel cost and whether it is a rewritePoint.
func (f *funcRewriter) scanInstruction(p *rewritePoint) (cost int64, found bool) {
	kind := opcodeImmediates[p.op]
	switch kind {
	case immBlockType:
		f.readSignedLEB(33)
		f.pushBlock(p)
		if p.op == opLoop && f.directJumps {
			f.noteDispatchLoop(p)
		}
		if p.op == opIf {
			return instructionFuel, true
		}
		return 0, true
	case immElse:
		return 0, true
	case immEnd:
		f.popBlock(p)
		return 0, true
	case immLabel:
		p.labelOrFuncIndex = f.U32()
		if label, ok := f.directLabel(p); ok {
			p.labelOrFuncIndex, cost = label, dispatchFuel
		}
		f.recordBranch(p.labelOrFuncIndex, false)
		return cost + instructionFuel, true
	case immBrTable:
		p.hasEntryShortcut = f.directJumps && f.selectsResumePoint()
		for n := f.U32() + 1; n > 0; n-- {
			f.recordBranch(f.U32(), true)
		}
		return instructionFuel, true
	case immCall:
		p.labelOrFuncIndex = f.U32()
		f.hasCalls = f.hasCalls || p.labelOrFuncIndex >= f.refillFunc
		f.countResults(f.types[f.funcTypeIndices[p.labelOrFuncIndex]])
		return instructionFuel + callFuel, true
	case immCallIndirect:
		f.hasCalls = true
		f.countResults(f.types[f.U32()])
		f.U32()
		return instructionFuel + callFuel, false
	case immRefFunc:
		p.labelOrFuncIndex = f.U32()
		return instructionFuel, true
	case immPrefixFC:
		bulk := f.scanFCInstruction(p)
		f.hasInlineBulkOps = f.hasInlineBulkOps || (bulk && p.labelOrFuncIndex == 0)
		return instructionFuel, bulk
	}
	f.skipImmediates(kind)
	switch p.op {
	case opReturn:
		f.exitsEarly = true
		return instructionFuel, true
	case opUnreachable:
		return instructionFuel, true
	case opMemoryGrow:
		return instructionFuel + memoryGrowFuel, false
	case opTableSet:
		f.result.MutatesTables = true
	case opI32RemS, opI32RemU:
		f.hasRemainderOps[0] = f.expandRemainders
		return instructionFuel, f.expandRemainders
	case opI64RemS, opI64RemU:
		f.hasRemainderOps[1] = f.expandRemainders
		return instructionFuel, f.expandRemainders
	}
	return instructionFuel, false
}

// countResults records a call's extra results for the frame size estimate.
func (f *funcRewriter) countResults(t FuncType) { f.extraCallResults += max(0, len(t.Results)-1) }

func (f *funcRewriter) pushBlock(p *rewritePoint) {
	b := openBlock{rewritePointIndex: len(f.rewritePoints)}
	if n := len(f.openBlocks); n > 0 {
		b.loopDepth = f.openBlocks[n-1].loopDepth
	}
	if p.op == opLoop {
		f.hasLoops = true
		b.loopDepth++
	}
	f.openBlocks = append(f.openBlocks, b)
}

func (f *funcRewriter) popBlock(p *rewritePoint) {
	top := len(f.openBlocks) - 1
	if top < 0 {
		p.endsFunction = true
		return
	}
	b := f.openBlocks[top]
	f.openBlocks = f.openBlocks[:top]
	p.endsLoop = f.rewritePoints[b.rewritePointIndex].op == opLoop
	p.skipFuelPrepayment = b.skipFuelPrepayment && !p.endsLoop
}

// recordBranch records a branch to label i. Fuel for the code after the label is not charged in advance if the branch
// is a br_table, which has too many targets, or exits a loop, where it would be charged on every iteration.
func (f *funcRewriter) recordBranch(i uint32, table bool) {
	top := len(f.openBlocks) - 1
	if int(i) > top {
		f.exitsEarly = true
		return
	}
	b := &f.openBlocks[top-int(i)]
	b.skipFuelPrepayment = b.skipFuelPrepayment || table || b.loopDepth < f.openBlocks[top].loopDepth
}

// scanFCInstruction reads a 0xfc instruction and reports whether it is a bulk operation with a length operand.
// Operations on tables and small segments are fast and stay inline. Other memory operations use a chunked helper.
func (f *funcRewriter) scanFCInstruction(p *rewritePoint) bool {
	op := f.U32()
	switch op {
	case opMemoryInit:
		f.result.passiveSegments = true
		segment := f.U32()
		f.Pos++
		if f.largeSegmentSizes[segment] > 0 {
			p.labelOrFuncIndex = f.chunkedHelperIndex(bulkMemoryOp{opMemoryInit, segment})
		}
		return true
	case opMemoryCopy, opMemoryFill:
		f.Pos++
		if op == opMemoryCopy {
			f.Pos++
		}
		p.labelOrFuncIndex = f.chunkedHelperIndex(bulkMemoryOp{op: byte(op)})
		return true
	case 9: // data.drop
		f.result.passiveSegments, f.result.DropsSegments = true, true
		f.U32()
		return false
	case 12, 14, 15, 17: // table.init, copy, grow, fill
		f.result.MutatesTables = true
	case 13: // elem.drop
		f.result.DropsSegments = true
		f.U32()
		return false
	case 16: // table.size
		f.U32()
		return false
	default: // conversions
		return false
	}
	f.U32()
	if op == 12 || op == 14 {
		f.U32()
	}
	return true
}

// skipAnyImmediates skips the immediate operands of any instruction.
func (r *Reader) skipAnyImmediates(kind immediateKind) {
	indices := 0
	switch kind {
	case immBlockType:
		r.readSignedLEB(33)
	case immLabel, immCall, immRefFunc:
		indices = 1
	case immCallIndirect:
		indices = 2
	case immBrTable:
		indices = int(r.U32()) + 1
	case immPrefixFC:
		if op := r.U32(); op == opMemoryInit || op == opMemoryCopy || op == 12 || op == 14 { // table.init, table.copy
			indices = 2
		} else if op > opMemoryInit {
			indices = 1
		}
	default:
		r.skipImmediates(kind)
	}
	for range indices {
		r.U32()
	}
}

// skipImmediates skips the immediate operands of instructions that need no special handling.
func (r *Reader) skipImmediates(kind immediateKind) {
	switch kind {
	case immLocalIndex, immGlobalIndex, immTableIndex:
		r.U32()
	case immI32:
		r.readSignedLEB(32)
	case immI64:
		r.readSignedLEB(64)
	case immF32:
		r.Pos += 4
	case immF64:
		r.Pos += 8
	case immRefNull, immMemoryIndex:
		r.Pos++
	case immSelectTypes:
		r.Pos += 2 // one type
	case immMemArg, immMemArg2, immMemArg4, immMemArg8, immMemArg16:
		r.U32()
		r.U32()
	case immPrefixFD:
		r.skipVectorImmediates()
	}
}

func (r *Reader) skipVectorImmediates() {
	switch kind := vectorOpcodeImmediates[r.U32()]; kind {
	case immMemArg, immMemArg2, immMemArg4, immMemArg8, immMemArg16:
		r.skipImmediates(immMemArg)
	case immV128, immShuffle:
		r.Pos += 16
	case immLane2, immLane4, immLane8, immLane16:
		r.Pos++
	case immMemLane, immMemLane16, immMemLane32, immMemLane64:
		r.skipImmediates(immMemArg)
		r.Pos++
	}
}
