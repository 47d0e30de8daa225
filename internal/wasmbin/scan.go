package wasmbin

// point is a branch, a branch target or an instruction that must be rewritten. Its segment is the straight-line code
// after the previous point, up to and including this one.
type point struct {
	at, next   int // offsets of this instruction and the next
	op         byte
	index      uint32 // label or function index; for a bulk operation, its helper function or 0
	cost       int64  // fuel cost of the segment
	charge     int64  // fuel charged at the start of the segment
	inner      bool   // starts an innermost loop
	loop       bool   // ends a loop
	notPrepaid bool   // ends a block whose branches do not prepay the code after it
	last       bool   // ends the function
}

// opened is an entry on the control stack during scan.
type opened struct {
	at         int // index of the block's opening point
	loops      int // loop nesting depth, including this block
	loop       int // point index of the nearest enclosing loop
	notPrepaid bool
}

// scan collects a function's points and returns its total fuel cost.
func (f *funcRewriter) scan() (total int64) {
	f.points, f.opened = f.points[:0], f.opened[:0]
	cost := int64(0)
	for {
		p := point{at: f.pos}
		p.op = f.byte()
		more, found := f.step(&p)
		cost += more
		if !found {
			continue
		}
		p.next, p.cost = f.pos, cost
		f.points = append(f.points, p)
		total, cost = total+cost, 0
		if p.last {
			return total
		}
	}
}

// step reads one instruction, and returns what it costs and whether it is a point.
func (f *funcRewriter) step(p *point) (cost int64, found bool) {
	kind := opcodes[p.op]
	switch kind {
	case block:
		f.signed(33)
		f.open(p)
		if p.op == opIf {
			return costInstruction, true
		}
		return 0, true
	case elseOp:
		return 0, true
	case endOp:
		f.close(p)
		return 0, true
	case label:
		p.index = f.u32()
		f.branch(p.index, false)
		return costInstruction, true
	case brTable:
		for n := f.u32() + 1; n > 0; n-- {
			f.branch(f.u32(), true)
		}
		return costInstruction, true
	case callOp:
		p.index = f.u32()
		f.calls = f.calls || p.index >= f.refill
		f.countResults(f.types[f.funcs[p.index]])
		return costInstruction + costCall, true
	case callIndirect:
		f.calls = true
		f.countResults(f.types[f.u32()])
		f.u32()
		return costInstruction + costCall, false
	case refFunc:
		p.index = f.u32()
		return costInstruction, true
	case prefixFC:
		bulk := f.prefixed(p)
		f.bulks = f.bulks || bulk && p.index == 0
		return costInstruction, bulk
	}
	f.immediates(kind)
	switch p.op {
	case opReturn:
		f.exitsEarly = true
		return costInstruction, true
	case opUnreachable:
		return costInstruction, true
	case opMemoryGrow:
		return costInstruction + costGrow, false
	case opTableSet:
		f.result.MutatesTables = true
	case opI32RemS, opI32RemU:
		f.remainders[0] = f.expandRemainders
		return costInstruction, f.expandRemainders
	case opI64RemS, opI64RemU:
		f.remainders[1] = f.expandRemainders
		return costInstruction, f.expandRemainders
	}
	return costInstruction, false
}

// countResults records a call's extra results for the frame size estimate.
func (f *funcRewriter) countResults(t FuncType) { f.results += max(0, len(t.Results)-1) }

func (f *funcRewriter) open(p *point) {
	b := opened{at: len(f.points)}
	if n := len(f.opened); n > 0 {
		b.loops, b.loop = f.opened[n-1].loops, f.opened[n-1].loop
	}
	if p.op == opLoop {
		if b.loops > 0 {
			f.points[b.loop].inner = false
		}
		f.loops, p.inner = true, true
		b.loops++
		b.loop = b.at
	}
	f.opened = append(f.opened, b)
}

func (f *funcRewriter) close(p *point) {
	top := len(f.opened) - 1
	if top < 0 {
		p.last = true
		return
	}
	b := f.opened[top]
	f.opened = f.opened[:top]
	p.loop = f.points[b.at].op == opLoop
	p.notPrepaid = b.notPrepaid && !p.loop
}

// branch records a branch to label i. The code after the label is not prepaid if the branch is a br_table, which has
// too many targets, or exits a loop, where it would be charged on every iteration.
func (f *funcRewriter) branch(i uint32, table bool) {
	top := len(f.opened) - 1
	if int(i) > top {
		f.exitsEarly = true
		return
	}
	b := &f.opened[top-int(i)]
	b.notPrepaid = b.notPrepaid || table || b.loops < f.opened[top].loops
}

// prefixed reads a 0xfc instruction and reports whether it is a bulk operation with a length operand. Operations on
// tables and small segments are fast and stay inline. Other memory operations use a chunked helper.
func (f *funcRewriter) prefixed(p *point) bool {
	op := f.u32()
	switch op {
	case opMemoryInit:
		f.result.passiveSegments = true
		segment := f.u32()
		if f.pos++; f.large[segment] > 0 {
			p.index = f.chunked(bulkMemory{opMemoryInit, segment})
		}
		return true
	case opMemoryCopy, opMemoryFill:
		if f.pos++; op == opMemoryCopy {
			f.pos++
		}
		p.index = f.chunked(bulkMemory{op: byte(op)})
		return true
	case 9: // data.drop
		f.result.passiveSegments, f.result.DropsSegments = true, true
		f.u32()
		return false
	case 12, 14, 15, 17: // table.init, copy, grow, fill
		f.result.MutatesTables = true
	case 13: // elem.drop
		f.result.DropsSegments = true
		f.u32()
		return false
	case 16: // table.size
		f.u32()
		return false
	default: // conversions
		return false
	}
	f.u32()
	if op == 12 || op == 14 {
		f.u32()
	}
	return true
}

// immediates skips the immediate operands of instructions that need no special handling.
func (r *reader) immediates(kind imm) {
	switch kind {
	case local, global, tableIdx:
		r.u32()
	case i32Const:
		r.signed(32)
	case i64Const:
		r.signed(64)
	case f32Const:
		r.pos += 4
	case f64Const:
		r.pos += 8
	case refNull, memZero:
		r.pos++
	case selectTypes:
		r.pos += 2 // one type
	case memArg, memArg2, memArg4, memArg8, memArg16:
		r.u32()
		r.u32()
	case prefixFD:
		r.vectorImmediates()
	}
}

func (r *reader) vectorImmediates() {
	switch kind := vectors[r.u32()]; kind {
	case memArg, memArg2, memArg4, memArg8, memArg16:
		r.immediates(memArg)
	case v128Const, shuffle:
		r.pos += 16
	case lane2, lane4, lane8, lane16:
		r.pos++
	case memLane, memLane16, memLane32, memLane64:
		r.immediates(memArg)
		r.pos++
	}
}
