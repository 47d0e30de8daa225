package wasmbin

// The instructions that the rewriter adds or looks for.
const (
	opUnreachable  = 0x00
	opBlock        = 0x02
	opLoop         = 0x03
	opEnd          = 0x0b
	opBr           = 0x0c
	opBrIf         = 0x0d
	opBrTable      = 0x0e
	opReturn       = 0x0f
	opCall         = 0x10
	opCallIndirect = 0x11
	opLocalGet     = 0x20
	opLocalSet     = 0x21
	opLocalTee     = 0x22
	opGlobalGet    = 0x23
	opGlobalSet    = 0x24
	opTableSet     = 0x26
	opI32Const     = 0x41
	opI64Const     = 0x42
	opF32Const     = 0x43
	opF64Const     = 0x44
	opI32Eqz       = 0x45
	opI64LtS       = 0x53
	opI64LeS       = 0x57
	opI64GeS       = 0x59
	opI64Add       = 0x7c
	opI64Sub       = 0x7d
	opI64Or        = 0x84
	opI64ShrU      = 0x88
	opI64ExtendU   = 0xad
	opRefFunc      = 0xd2
	opPrefixFC     = 0xfc

	emptyBlockType = 0x40
)

// rewriteCodeSection returns the instrumented function bodies followed by the helper functions.
func (w *rewriter) rewriteCodeSection() Encoder {
	n := w.seekSection(SectionCode)
	sectionEnd := w.End
	out := make(Encoder, 0, (w.End-w.Pos)*3/2)
	var body, hidden Encoder
	appendBody := func(b Encoder) {
		if w.hideConstants {
			hidden = hideHighConstants(hidden[:0], b)
			b = hidden
		}
		out.U32(uint32(len(b)))
		out = append(out, b...)
	}
	for i := range int(n) {
		size := w.U32()
		w.End = w.Pos + int(size)
		f := funcRewriter{rewriter: w, typ: w.types[w.funcTypeIndices[w.importedFuncCount+i]], out: body[:0]}
		f.parseBody()
		body = f.writeBody()
		appendBody(body)
		w.End = sectionEnd
	}
	helpers := []Encoder{w.flushFuelHelperBody(), w.chargeBulkHelperBody(), w.entryCheckHelperBody()}
	for _, b := range w.chunkedBulkOps {
		helpers = append(helpers, w.chunkedHelperBody(b))
	}
	for _, helper := range helpers {
		appendBody(helper)
	}
	return out
}

// flushFuelHelperBody returns the body of a function (i64) -> () that deducts its argument from the fuel.
func (w *rewriter) flushFuelHelperBody() Encoder {
	e := Encoder{0} // no locals
	w.emitFuelDeduction(&e, func() { e.appendOp(opLocalGet, 0) })
	w.emitRefillIfExhausted(&e)
	return append(e, opEnd)
}

// chargeBulkHelperBody returns the body of a function (i32) -> () that charges fuel for the length of a bulk operation.
func (w *rewriter) chargeBulkHelperBody() Encoder {
	e := Encoder{0}
	w.emitBulkCharge(&e, 0)
	return append(e, opEnd)
}

// emitBulkCharge emits code that charges fuel for the bulk operation length stored in local.
func (w *rewriter) emitBulkCharge(e *Encoder, local uint32) {
	w.emitFuelDeduction(e, func() {
		e.appendOp(opLocalGet, local)
		*e = append(*e, opI64ExtendU)
		e.appendConst(opI64Const, log2BulkBytesPerFuel)
		*e = append(*e, opI64ShrU)
	})
	w.emitRefillIfExhausted(e)
}

// entryCheckHelperBody returns the body of a function () -> () that is called on entry when fuel or stack depth is
// exhausted.
func (w *rewriter) entryCheckHelperBody() Encoder {
	e := Encoder{0}
	e.appendOp(opGlobalGet, w.depthGlobal)
	e.appendConst(opI64Const, 0)
	e = append(e, opI64LtS, opIf, emptyBlockType)
	e.appendOp(opGlobalGet, w.depthGlobal)
	e.appendOp(opCall, w.growDepthFunc)
	e.appendOp(opGlobalSet, w.depthGlobal)
	e = append(e, opEnd)
	w.emitRefillIfExhausted(&e)
	return append(e, opEnd)
}

// emitFuelDeduction emits code that subtracts the value pushed by amount from the fuel global.
func (w *rewriter) emitFuelDeduction(e *Encoder, amount func()) {
	w.emitGlobalUpdate(e, w.fuelGlobal, opI64Sub, amount)
}

// emitGlobalUpdate emits code that applies op to a global and the value pushed by amount.
func (w *rewriter) emitGlobalUpdate(e *Encoder, global uint32, op byte, amount func()) {
	e.appendOp(opGlobalGet, global)
	amount()
	*e = append(*e, op)
	e.appendOp(opGlobalSet, global)
}

func (w *rewriter) emitRefillIfExhausted(e *Encoder) {
	e.appendOp(opGlobalGet, w.fuelGlobal)
	e.appendConst(opI64Const, 0)
	*e = append(*e, opI64LtS, opIf, emptyBlockType)
	e.appendOp(opGlobalGet, w.fuelGlobal)
	e.appendOp(opCall, w.refillFunc)
	e.appendOp(opGlobalSet, w.fuelGlobal)
	*e = append(*e, opEnd)
}

// funcRewriter adds fuel and stack metering to one function.
type funcRewriter struct {
	*rewriter
	typ             FuncType
	out             Encoder
	inputCopiedUpTo int // input offset up to which code has been copied to out

	bodyBytes        int    // body size in bytes
	localCount       uint32 // original number of parameters and locals
	localGroupCount  uint32 // how many groups of locals are declared
	localDecls       []byte // encoded local declarations
	totalFuelCost    int64  // total fuel cost of all instructions
	extraCallResults int    // total results of all calls, excluding the first result of each
	hasLoops         bool   // the function contains a loop
	hasCalls         bool   // the function may call a non-imported function
	exitsEarly       bool   // the function contains a return or a branch to its outermost label
	hasInlineBulkOps bool   // the function contains bulk operations that are metered inline
	fuelSumLocal     uint32 // local that accumulates fuel in a function with loops
	bulkLengthLocal  uint32 // scratch local for the length of a bulk operation

	// The scan's state for dispatch.go.
	dispatch                     dispatchLoop // the latest one
	lastOffset, secondLastOffset int          // offsets of the two previous instructions
	pastOpening                  bool         // there was a rewritePoint other than the start of a block or loop

	hasRemainderOps        [2]bool   // whether i32 and i64 remainder instructions must be replaced by divisions
	remainderScratchLocals [2]uint32 // first of two scratch locals for i32 and i64 remainder operands
}

// parseBody parses the function, starting at its local declarations, and places its fuel charges.
func (f *funcRewriter) parseBody() {
	f.bodyBytes = f.remaining()
	f.localCount = uint32(len(f.typ.Params))
	f.localGroupCount = f.U32()
	at := f.Pos
	for range f.localGroupCount {
		f.localCount += f.U32()
		f.Pos++
	}
	f.localDecls = f.Data[at:f.Pos]
	f.inputCopiedUpTo = f.Pos
	f.totalFuelCost = f.scanRewritePoints()
	f.placeFuelCharges()
}

// writeBody appends the function to out and returns it.
func (f *funcRewriter) writeBody() Encoder {
	added, next := Encoder{}, f.localCount
	local := func(n byte, t ValueType) (first uint32) {
		added = append(added, n, byte(t))
		first, next = next, next+uint32(n)
		return first
	}
	if f.hasLoops {
		f.fuelSumLocal = local(1, I64)
	}
	if f.hasInlineBulkOps {
		f.bulkLengthLocal = local(1, I32)
	}
	for i, t := range []ValueType{I32, I64} {
		if f.hasRemainderOps[i] {
			f.remainderScratchLocals[i] = local(2, t)
		}
	}
	f.out.U32(f.localGroupCount + uint32(len(added)/2))
	f.out = append(append(f.out, f.localDecls...), added...)

	load := stackFrameDepthUnits(uint64(f.localCount), f.bodyBytes, f.extraCallResults)
	around := f.emitPrologue(load)
	start := len(f.out)
	f.emitInstructions(around > 0)
	f.out = f.boundsChecks.merge(f.out, start, next)
	if around == 2 {
		f.out = append(f.out, opElse)
		f.out.appendOp(opCall, f.entryCheckFunc)
		f.out.appendOp(opBr, 1)
	}
	for range around {
		f.out = append(f.out, opEnd)
	}
	if f.hasLoops {
		f.emitFuelDeduction(&f.out, func() { f.out.appendOp(opLocalGet, f.fuelSumLocal) })
	}
	if f.hasCalls {
		f.emitGlobalUpdate(&f.out, f.depthGlobal, opI64Add, func() { f.out.appendConst(opI64Const, load) })
	}
	return append(f.out, opEnd)
}

// emitPrologue emits the prologue, which charges the initial fuel and stack depth and checks both. It returns the
// number of wrapper blocks opened around the body. Returns exit the innermost wrapper, as do branches to the function's
// label, whose indices stay unchanged.
func (f *funcRewriter) emitPrologue(load int64) (around int) {
	switch first := f.rewritePoints[0].fuelToCharge; {
	case first == 0:
	case f.hasLoops:
		f.out.appendConst(opI64Const, first)
		f.out.appendOp(opLocalSet, f.fuelSumLocal)
	default:
		f.emitFuelCharge(first)
	}
	if f.hasCalls {
		f.emitGlobalUpdate(&f.out, f.depthGlobal, opI64Sub, func() { f.out.appendConst(opI64Const, load) })
	}
	switch {
	case !f.hasLoops && !f.hasCalls && f.totalFuelCost <= maxUncheckedLeafFuncFuel:
		return 0
	case f.hasLoops:
		f.emitFuelAndDepthCheck(opI64LtS)
		f.out = append(f.out, emptyBlockType)
		f.out.appendOp(opCall, f.entryCheckFunc)
		f.out = append(f.out, opEnd)
		if !f.exitsEarly {
			return 0
		}
		f.out = append(f.out, opBlock)
		f.emitResultBlockType()
		return 1
	}
	// Entry overhead dominates in a function without loops. As in emitLoopFuelCheck, avoid a merge point on the fast
	// path.
	f.out = append(f.out, opLoop)
	f.emitResultBlockType()
	f.emitFuelAndDepthCheck(opI64GeS)
	f.emitResultBlockType()
	return 2
}

// emitFuelAndDepthCheck opens an if that uses op to compare the remaining fuel and stack depth with zero.
func (f *funcRewriter) emitFuelAndDepthCheck(op byte) {
	f.out.appendOp(opGlobalGet, f.fuelGlobal)
	if f.hasCalls {
		f.out.appendOp(opGlobalGet, f.depthGlobal)
		f.out = append(f.out, opI64Or)
	}
	f.out.appendConst(opI64Const, 0)
	f.out = append(f.out, op, opIf)
}

// emitResultBlockType appends the type of a block with the function's results.
func (f *funcRewriter) emitResultBlockType() {
	switch r := f.typ.Results; len(r) {
	case 0:
		f.out = append(f.out, emptyBlockType)
	case 1:
		f.out = append(f.out, byte(r[0]))
	default:
		f.out.appendSignedLEB(int64(f.addedTypeIndex(FuncType{Results: r})))
	}
}

// emitInstructions copies the function's instructions, inserting fuel charges.
func (f *funcRewriter) emitInstructions(wrapped bool) {
	// Each loop's body is wrapped in an if, which shifts the labels that are outside it. loopsOutside has an entry for
	// the function and for each open block: the number of loops that enclose that block.
	loopsOutside, openLoops := []uint32{0}, uint32(0)
	label := func(i uint32) uint32 {
		return i + openLoops - loopsOutside[len(loopsOutside)-1-int(i)]
	}
	for i := range f.rewritePoints {
		p := &f.rewritePoints[i]
		if i > 0 && p.fuelToCharge != 0 {
			f.copyInputUpTo(f.rewritePoints[i-1].nextOffset)
			f.emitFuelCharge(p.fuelToCharge)
		}
		switch p.op {
		case opBlock, opIf:
			loopsOutside = append(loopsOutside, openLoops)
		case opLoop:
			loopsOutside = append(loopsOutside, openLoops)
			openLoops++
			f.copyInputUpTo(p.nextOffset)
			f.emitLoopFuelCheck(p)
		case opEnd:
			f.copyInputUpTo(p.offset)
			if p.endsFunction {
				return // writeBody emits the function's final end
			}
			if p.endsLoop {
				f.emitLoopEnd()
				openLoops--
			}
			loopsOutside = loopsOutside[:len(loopsOutside)-1]
		case opBr, opBrIf:
			f.copyInputUpTo(p.offset)
			f.out.appendOp(p.op, label(p.labelOrFuncIndex))
			f.inputCopiedUpTo = p.nextOffset
		case opBrTable:
			if p.hasEntryShortcut {
				f.emitEntryShortcut(p, label)
			}
			if openLoops > 0 {
				f.copyInputUpTo(p.offset + 1)
				labels := Reader{Data: f.Data, Pos: f.inputCopiedUpTo, End: p.nextOffset}
				n := labels.U32()
				f.out.U32(n)
				for range n + 1 {
					f.out.U32(label(labels.U32()))
				}
				f.inputCopiedUpTo = p.nextOffset
			}
		case opReturn:
			if wrapped {
				f.copyInputUpTo(p.offset)
				f.out.appendOp(opBr, label(uint32(len(loopsOutside)-1)))
				f.inputCopiedUpTo = p.nextOffset
			}
		case opCall, opRefFunc:
			f.copyInputUpTo(p.offset)
			f.out.appendOp(p.op, f.remapFuncIndex(p.labelOrFuncIndex))
			f.inputCopiedUpTo = p.nextOffset
		case opI32RemS, opI32RemU, opI64RemS, opI64RemU:
			f.copyInputUpTo(p.offset)
			f.emitRemainderAsDivision(p.op)
			f.inputCopiedUpTo = p.nextOffset
		case opPrefixFC: // the length is on top of the stack
			f.copyInputUpTo(p.offset)
			if p.labelOrFuncIndex != 0 {
				f.out.appendOp(opCall, p.labelOrFuncIndex)
				f.inputCopiedUpTo = p.nextOffset
				continue
			}
			f.out.appendOp(opLocalTee, f.bulkLengthLocal)
			f.out.appendOp(opLocalGet, f.bulkLengthLocal)
			f.out.appendOp(opCall, f.chargeBulkFunc)
		}
	}
}

// emitLoopFuelCheck emits the fuel check at the top of a loop. The loop's body goes in the then branch of an if, and
// the deduction in the else branch, which restarts the iteration. If the deduction rejoined the body instead, wazero
// would save and reload the registers around its call in every iteration, which slows an interpreter's dispatch loop.
func (f *funcRewriter) emitLoopFuelCheck(p *rewritePoint) {
	f.out.appendOp(opLocalGet, f.fuelSumLocal)
	f.out.appendConst(opI64Const, maxUndeductedLoopFuel)
	f.out = append(f.out, opI64LeS, opIf)
	f.out = append(f.out, f.Data[p.offset+1:p.nextOffset]...) // the loop's block type
}

// emitLoopEnd emits the else branch that deducts the accumulated fuel and restarts the iteration.
func (f *funcRewriter) emitLoopEnd() {
	f.out = append(f.out, opElse)
	f.out.appendOp(opLocalGet, f.fuelSumLocal)
	f.out.appendOp(opCall, f.flushFuelFunc)
	f.out.appendConst(opI64Const, 0)
	f.out.appendOp(opLocalSet, f.fuelSumLocal)
	f.out.appendOp(opBr, 1)
	f.out = append(f.out, opEnd)
}

// emitFuelCharge emits code that charges n units of fuel.
func (f *funcRewriter) emitFuelCharge(n int64) {
	if !f.hasLoops {
		f.emitFuelDeduction(&f.out, func() { f.out.appendConst(opI64Const, n) })
		return
	}
	f.out.appendOp(opLocalGet, f.fuelSumLocal)
	f.out.appendConst(opI64Const, n)
	f.out = append(f.out, opI64Add)
	f.out.appendOp(opLocalSet, f.fuelSumLocal)
}

// copyInputUpTo copies the input to the output up to the given offset.
func (f *funcRewriter) copyInputUpTo(at int) {
	f.out = append(f.out, f.Data[f.inputCopiedUpTo:at]...)
	f.inputCopiedUpTo = at
}
