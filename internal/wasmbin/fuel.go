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
	opI64LtS       = 0x53
	opI64GtS       = 0x55
	opI64LeS       = 0x57
	opI64GeS       = 0x59
	opI64Add       = 0x7c
	opI64Sub       = 0x7d
	opI64Or        = 0x84
	opI64ShrU      = 0x88
	opI64ExtendU   = 0xad
	opRefFunc      = 0xd2
	opPrefixFC     = 0xfc

	emptyType = 0x40
)

// code returns the functions of the new code section.
func (w *rewriter) code() encoder {
	n := w.enter(secCode)
	sectionEnd := w.end
	out := make(encoder, 0, (w.end-w.pos)*3/2)
	var body encoder
	for i := range int(n) {
		size := w.u32()
		w.end = w.pos + int(size)
		f := funcRewriter{rewriter: w, typ: w.types[w.funcs[w.imported+i]], out: body[:0]}
		f.read()
		body = f.write()
		out.u32(uint32(len(body)))
		out = append(out, body...)
		w.end = sectionEnd
	}
	helpers := []encoder{w.flushHelper(), w.bulkHelper(), w.enterHelper()}
	for _, b := range w.chunkedOps {
		helpers = append(helpers, w.chunkedHelper(b))
	}
	for _, helper := range helpers {
		out.u32(uint32(len(helper)))
		out = append(out, helper...)
	}
	return out
}

// flushHelper returns the body of a function (i64) -> () that deducts its argument from the fuel.
func (w *rewriter) flushHelper() encoder {
	e := encoder{0} // no locals
	w.pay(&e, func() { e.op(opLocalGet, 0) })
	w.refillIfExhausted(&e)
	return append(e, opEnd)
}

// bulkHelper returns the body of a function (i32) -> () that charges fuel for the length of a bulk operation.
func (w *rewriter) bulkHelper() encoder {
	e := encoder{0}
	w.payLength(&e, 0)
	return append(e, opEnd)
}

// payLength emits code that charges fuel for the bulk operation length stored in local.
func (w *rewriter) payLength(e *encoder, local uint32) {
	w.pay(e, func() {
		e.op(opLocalGet, local)
		*e = append(*e, opI64ExtendU)
		e.constant(opI64Const, bulkShift)
		*e = append(*e, opI64ShrU)
	})
	w.refillIfExhausted(e)
}

// enterHelper returns the body of a function () -> () that is called on entry when fuel or stack depth is exhausted.
func (w *rewriter) enterHelper() encoder {
	e := encoder{0}
	e.op(opGlobalGet, w.depth)
	e.constant(opI64Const, 0)
	e = append(e, opI64LtS, opIf, emptyType)
	e.op(opGlobalGet, w.depth)
	e.op(opCall, w.deeper)
	e.op(opGlobalSet, w.depth)
	e = append(e, opEnd)
	w.refillIfExhausted(&e)
	return append(e, opEnd)
}

// pay emits code that subtracts the value pushed by amount from the fuel global.
func (w *rewriter) pay(e *encoder, amount func()) { w.change(e, w.fuel, opI64Sub, amount) }

// change emits code that applies op to a global and the value pushed by amount.
func (w *rewriter) change(e *encoder, global uint32, op byte, amount func()) {
	e.op(opGlobalGet, global)
	amount()
	*e = append(*e, op)
	e.op(opGlobalSet, global)
}

func (w *rewriter) refillIfExhausted(e *encoder) {
	e.op(opGlobalGet, w.fuel)
	e.constant(opI64Const, 0)
	*e = append(*e, opI64LtS, opIf, emptyType)
	e.op(opGlobalGet, w.fuel)
	e.op(opCall, w.refill)
	e.op(opGlobalSet, w.fuel)
	*e = append(*e, opEnd)
}

// funcRewriter adds fuel and stack metering to one function.
type funcRewriter struct {
	*rewriter
	typ    FuncType
	out    encoder
	copied int // input offset up to which code has been copied to out

	size       int    // body size in bytes
	locals     uint32 // original number of parameters and locals
	groups     uint32 // how many groups of locals are declared
	declared   []byte // encoded local declarations
	cost       int64  // total fuel cost of all instructions
	results    int    // total results of all calls, excluding the first result of each
	loops      bool   // contains a loop
	calls      bool   // may call a non-imported function
	exitsEarly bool   // contains a return or a branch to the function's label
	bulks      bool   // contains bulk operations that are metered inline
	sum        uint32 // local that accumulates fuel in a function with loops
	lengths    uint32 // scratch local for the length of a bulk operation

	remainders [2]bool   // contains i32 and i64 remainders that must be expanded
	operands   [2]uint32 // first of two scratch locals for i32 and i64 remainder operands
}

// read parses the function, starting at its local declarations, and places its fuel charges.
func (f *funcRewriter) read() {
	f.size = f.left()
	f.locals = uint32(len(f.typ.Params))
	f.groups = f.u32()
	at := f.pos
	for range f.groups {
		f.locals += f.u32()
		f.pos++
	}
	f.declared = f.b[at:f.pos]
	f.copied = f.pos
	f.cost = f.scan()
	f.placeCharges()
}

// write appends the function to out and returns it.
func (f *funcRewriter) write() encoder {
	added, next := encoder{}, f.locals
	local := func(n byte, t ValueType) (first uint32) {
		added = append(added, n, byte(t))
		first, next = next, next+uint32(n)
		return first
	}
	if f.loops {
		f.sum = local(1, I64)
	}
	if f.bulks {
		f.lengths = local(1, I32)
	}
	for i, t := range []ValueType{I32, I64} {
		if f.remainders[i] {
			f.operands[i] = local(2, t)
		}
	}
	f.out.u32(f.groups + uint32(len(added)/2))
	f.out = append(append(f.out, f.declared...), added...)

	load := weight(uint64(f.locals), f.size, f.results)
	around := f.begin(load)
	f.emit(around > 0)
	if around == 2 {
		f.out = append(f.out, opElse)
		f.out.op(opCall, f.entered)
		f.out.op(opBr, 1)
	}
	for range around {
		f.out = append(f.out, opEnd)
	}
	if f.loops {
		f.pay(&f.out, func() { f.out.op(opLocalGet, f.sum) })
	}
	if f.calls {
		f.change(&f.out, f.depth, opI64Add, func() { f.out.constant(opI64Const, load) })
	}
	return append(f.out, opEnd)
}

// begin emits the prologue, which charges the initial fuel and stack depth and checks both. It returns the number of
// wrapper blocks opened around the body. Returns exit the innermost wrapper, as do branches to the function's label,
// whose indices stay unchanged.
func (f *funcRewriter) begin(load int64) (around int) {
	switch first := f.points[0].charge; {
	case first == 0:
	case f.loops:
		f.out.constant(opI64Const, first)
		f.out.op(opLocalSet, f.sum)
	default:
		f.spend(first)
	}
	if f.calls {
		f.change(&f.out, f.depth, opI64Sub, func() { f.out.constant(opI64Const, load) })
	}
	switch {
	case !f.loops && !f.calls && f.cost <= freeLeaf:
		return 0
	case f.loops:
		f.compareBudget(opI64LtS)
		f.out = append(f.out, emptyType)
		f.out.op(opCall, f.entered)
		f.out = append(f.out, opEnd)
		if !f.exitsEarly {
			return 0
		}
		f.out = append(f.out, opBlock)
		f.resultType()
		return 1
	}
	// Entry overhead dominates in a function without loops. As in beginIteration, avoid a merge point on the fast path.
	f.out = append(f.out, opLoop)
	f.resultType()
	f.compareBudget(opI64GeS)
	f.resultType()
	return 2
}

// compareBudget opens an if that uses op to compare the remaining fuel and stack depth with zero.
func (f *funcRewriter) compareBudget(op byte) {
	f.out.op(opGlobalGet, f.fuel)
	if f.calls {
		f.out.op(opGlobalGet, f.depth)
		f.out = append(f.out, opI64Or)
	}
	f.out.constant(opI64Const, 0)
	f.out = append(f.out, op, opIf)
}

// resultType appends the type of a block with the function's results.
func (f *funcRewriter) resultType() {
	switch r := f.typ.Results; len(r) {
	case 0:
		f.out = append(f.out, emptyType)
	case 1:
		f.out = append(f.out, byte(r[0]))
	default:
		f.out.signed(int64(f.typeOf(FuncType{Results: r})))
	}
}

// emit copies the function's instructions, inserting fuel charges.
func (f *funcRewriter) emit(wrapped bool) {
	open, shifted := uint32(0), uint32(0) // current block depth; depth of the open innermost loop, or 0
	// label adjusts a label index for the if that now wraps the body of an innermost loop.
	label := func(i uint32) uint32 {
		if shifted != 0 && open-i <= shifted && i <= open {
			return i + 1
		}
		return i
	}
	for i := range f.points {
		p := &f.points[i]
		if i > 0 && p.charge != 0 {
			f.copyTo(f.points[i-1].next)
			f.spend(p.charge)
		}
		switch p.op {
		case opBlock, opIf:
			open++
		case opLoop:
			open++
			f.copyTo(p.next)
			if f.beginIteration(p); p.inner {
				shifted = open
			}
		case opEnd:
			f.copyTo(p.at)
			if open == 0 {
				return // write emits the function's final end
			}
			if open == shifted {
				f.endInnerLoop()
				shifted = 0
			}
			open--
		case opBr, opBrIf:
			f.copyTo(p.at)
			f.out.op(p.op, label(p.index))
			f.copied = p.next
		case opBrTable:
			if shifted != 0 {
				f.copyTo(p.at + 1)
				labels := reader{b: f.b, pos: f.copied, end: p.next}
				n := labels.u32()
				f.out.u32(n)
				for range n + 1 {
					f.out.u32(label(labels.u32()))
				}
				f.copied = p.next
			}
		case opReturn:
			if wrapped {
				f.copyTo(p.at)
				f.out.op(opBr, label(open))
				f.copied = p.next
			}
		case opCall, opRefFunc:
			f.copyTo(p.at)
			f.out.op(p.op, f.function(p.index))
			f.copied = p.next
		case opI32RemS, opI32RemU, opI64RemS, opI64RemU:
			f.copyTo(p.at)
			f.remainder(p.op)
			f.copied = p.next
		case opPrefixFC: // the length is on top of the stack
			f.copyTo(p.at)
			if p.index != 0 {
				f.out.op(opCall, p.index)
				f.copied = p.next
				continue
			}
			f.out.op(opLocalTee, f.lengths)
			f.out.op(opLocalGet, f.lengths)
			f.out.op(opCall, f.bulk)
		}
	}
}

// beginIteration emits the fuel check at the top of a loop. An innermost loop's body goes in the then branch of an if,
// and the flush in the else branch, which restarts the iteration. The engine then lays out the hot path without a merge
// point.
func (f *funcRewriter) beginIteration(p *point) {
	f.out.op(opLocalGet, f.sum)
	f.out.constant(opI64Const, flushAt)
	if p.inner {
		f.out = append(f.out, opI64LeS, opIf)
		f.out = append(f.out, f.b[p.at+1:p.next]...)
		return
	}
	f.out = append(f.out, opI64GtS, opIf, emptyType)
	f.flushSum()
	f.out = append(f.out, opEnd)
}

// endInnerLoop emits the else branch that flushes the accumulated fuel and restarts the iteration.
func (f *funcRewriter) endInnerLoop() {
	f.out = append(f.out, opElse)
	f.flushSum()
	f.out.op(opBr, 1)
	f.out = append(f.out, opEnd)
}

func (f *funcRewriter) flushSum() {
	f.out.op(opLocalGet, f.sum)
	f.out.op(opCall, f.flush)
	f.out.constant(opI64Const, 0)
	f.out.op(opLocalSet, f.sum)
}

// spend emits code that charges n units of fuel.
func (f *funcRewriter) spend(n int64) {
	if !f.loops {
		f.pay(&f.out, func() { f.out.constant(opI64Const, n) })
		return
	}
	f.out.op(opLocalGet, f.sum)
	f.out.constant(opI64Const, n)
	f.out = append(f.out, opI64Add)
	f.out.op(opLocalSet, f.sum)
}

// copyTo copies the input to the output up to the given offset.
func (f *funcRewriter) copyTo(at int) {
	f.out = append(f.out, f.b[f.copied:at]...)
	f.copied = at
}
