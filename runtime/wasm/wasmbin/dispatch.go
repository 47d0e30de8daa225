package wasmbin

// dispatchLoop is the construct with which Go's compiler implements every jump within a function:
//
//	loop
//	  block ... block
//	    local.get PC
//	    br_table
//	  end CODE ... end CODE
//	end
//
// A jump in CODE stores a constant in PC and restarts the loop. It thus passes a fuel check, a merge of all locals and an
// indirect branch that is hard to predict. The rewriter turns a forward jump into a direct branch to its block. Backward
// jumps still restart the loop, so every cycle keeps its fuel check.
//
// The estimate of the compile cost still holds: a branch only moves to a label that the br_table reaches too, and at
// which no more locals can differ than at the loop.
type dispatchLoop struct {
	depth   int      // index of the loop in openBlocks
	point   int      // index of the loop's rewritePoint, which those of its blocks follow
	blocks  int      // number of blocks around the br_table
	pcLocal uint32   // the local that selects the label
	labels  []uint32 // the br_table's labels, without the default; empty if there is no dispatch loop
}

// dispatchFuel is the cost of the local.get and the br_table. A direct branch pays it too, so that fuel depends only on
// the original module.
const dispatchFuel = 2 * instructionFuel

// noteDispatchLoop records the loop that p has just opened, if it is a dispatch loop.
func (f *funcRewriter) noteDispatchLoop(p *rewritePoint) {
	r := Reader{Data: f.Data, Pos: p.offset + 1, End: f.End}
	if r.Byte() != emptyBlockType {
		return
	}

	d := dispatchLoop{depth: len(f.openBlocks) - 1, point: len(f.rewritePoints)}
	for r.Data[r.Pos] == opBlock && r.Data[r.Pos+1] == emptyBlockType {
		r.Pos += 2
		d.blocks++
	}
	if r.Byte() != opLocalGet {
		return
	}
	d.pcLocal = r.U32()
	if r.Byte() != opBrTable {
		return
	}

	for range r.U32() {
		d.labels = append(d.labels, r.U32())
	}
	f.dispatch = d
}

// directLabel returns the label at which the branch p arrives through the dispatch loop, if it is a forward jump.
func (f *funcRewriter) directLabel(p *rewritePoint) (label uint32, ok bool) {
	d, top := &f.dispatch, len(f.openBlocks)-1
	if p.op != opBr || len(d.labels) == 0 || top-int(p.labelOrFuncIndex) != d.depth {
		return 0, false
	}

	r := Reader{Data: f.Data, Pos: f.secondLastOffset, End: p.offset}
	if r.Byte() != opI32Const {
		return 0, false
	}
	pc := uint32(r.readSignedLEB(32))
	if r.Byte() != opLocalSet || r.U32() != d.pcLocal || pc >= uint32(len(d.labels)) {
		return 0, false
	}

	// If the block has ended, the jump goes backwards, and another block may have taken its place on the stack.
	nth := d.blocks - int(d.labels[pc])
	target := d.depth + nth
	if nth < 1 || target > top || f.openBlocks[target].rewritePointIndex != d.point+nth {
		return 0, false
	}
	return uint32(top - target), true
}

// selectsResumePoint reports whether the br_table being scanned is the function's first branch and switches on local 0.
// In Go, that is the point at which a goroutine resumes the function, and 0 in an ordinary call.
func (f *funcRewriter) selectsResumePoint() bool {
	return !f.pastOpening && f.Data[f.lastOffset] == opLocalGet && f.Data[f.lastOffset+1] == 0
}

// emitEntryShortcut emits a test for 0 before such a br_table, which spares ordinary calls the indirect branch. label
// translates the original labels. The added instructions cost no fuel.
func (f *funcRewriter) emitEntryShortcut(p *rewritePoint, label func(uint32) uint32) {
	table := Reader{Data: f.Data, Pos: p.offset + 1, End: p.nextOffset}
	table.U32() // the length; if it is 0, the default label follows

	f.copyInputUpTo(p.offset)
	f.out = append(f.out, opI32Eqz)
	f.out.appendOp(opBrIf, label(table.U32()))
	f.out.appendOp(opLocalGet, 0)
}
