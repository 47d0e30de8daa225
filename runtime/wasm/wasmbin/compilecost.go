package wasmbin

import "slices"

// compileCostEstimator estimates the compile cost of a function's control flow. Several compiler passes are
// superlinear: each branch walks up the dominator tree, each read of a local searches back for its definition, and each
// merge point is checked against the locals that may differ, once per level of loop nesting.
//
// The estimate is an upper bound that depends only on the module, so every machine reaches the same verdict. A CPU time
// limit would reject ordinary Go programs on busy machines. Multiplying blocks by locals would be simpler, but
// overestimates unoptimized C, which can have ten thousand short-lived locals.
type compileCostEstimator struct {
	blocks         []controlFrame
	mergePoints    []mergePoint
	lastSetInBlock []uint32 // per local, the basic block that last set it, or liveAcrossBlocksMarker
	currentBlock   uint32   // current basic block

	dominatorDepth   int64 // upper bound on the current block's depth in the dominator tree
	blocksSinceMerge int64 // basic blocks since the last merge point
	loopCount        int64 // loops seen so far
	localSetCount    int64 // instructions that set locals
	crossBlockLocals int64 // locals that live in more than one basic block
	maxLoopNesting   int64 // maximum loop nesting depth
	compileSteps     float64
}

// controlFrame is an open block on the control stack.
type controlFrame struct {
	op                                     byte
	branchCount                            int64 // number of branches to the block's label
	dominatorDepth                         int64 // dominator depth at the start of the block
	minBranchDominatorDepth                int64 // minimum dominator depth of a branch to the label
	loopCountAtStart, localSetCountAtStart int64 // the estimator's counts at the start of the block
	maxLoopNesting                         int64 // maximum loop nesting depth inside the block
}

// mergePoint is a place where control flow paths join, with the number of paths and of locals that may differ between
// them.
type mergePoint struct{ predecessors, differingLocals int64 }

const (
	liveAcrossBlocksMarker = 1<<32 - 1 // marks an entry of lastSetInBlock whose local is read in another basic block
	infiniteCount          = 1 << 40

	// Costs of following a pointer and of storing a liveness entry, relative to one step of the compiler's inner loop.
	compileStepsPerPointer       = 10
	compileStepsPerLivenessEntry = 30

	// Fixed cost per function: 25 microseconds, plus one check per type.
	compileStepsPerFunction = 6_000
	compileStepsPerType     = 5

	meteringBlocksPerLoop = 4 // basic blocks that fuel metering adds to a loop
)

// beginFunction resets the state for a new function.
func (f *compileCostEstimator) beginFunction(locals uint64) {
	set := slices.Grow(f.lastSetInBlock[:0], int(locals))[:locals]
	clear(set)
	*f = compileCostEstimator{
		blocks:         append(f.blocks[:0], controlFrame{minBranchDominatorDepth: infiniteCount}),
		mergePoints:    f.mergePoints[:0],
		lastSetInBlock: set,
	}
}

func (f *compileCostEstimator) beginBasicBlock() { f.currentBlock++; f.blocksSinceMerge++ }

func (f *compileCostEstimator) openBlock(op byte) {
	f.blocks = append(f.blocks, controlFrame{
		op:                      op,
		dominatorDepth:          f.dominatorDepth,
		minBranchDominatorDepth: infiniteCount,
		loopCountAtStart:        f.loopCount,
		localSetCountAtStart:    f.localSetCount,
	})
	switch op {
	case opLoop:
		f.loopCount++
		f.dominatorDepth += meteringBlocksPerLoop
		f.compileSteps += compileStepsPerPointer * meteringBlocksPerLoop * float64(f.dominatorDepth)
		f.beginBasicBlock()
		f.blocksSinceMerge = 0
	case opIf:
		f.dominatorDepth++
		f.compileSteps += compileStepsPerPointer * 2 * float64(f.dominatorDepth) // every if has an else branch, even an implicit one
		f.beginBasicBlock()
	}
}

// beginElse switches the current if block to its else branch.
func (f *compileCostEstimator) beginElse() {
	f.recordBranch(0)
	top := &f.blocks[len(f.blocks)-1]
	top.op = opElse
	f.dominatorDepth = top.dominatorDepth + 1
	f.beginBasicBlock()
}

func (f *compileCostEstimator) recordBranch(label uint32) {
	b := &f.blocks[len(f.blocks)-1-int(label)]
	b.branchCount++
	b.minBranchDominatorDepth = min(b.minBranchDominatorDepth, f.dominatorDepth)
	f.compileSteps += compileStepsPerPointer * 2 * float64(f.dominatorDepth)
}

// beginBlockAfterBranch starts the basic block that follows a branch.
func (f *compileCostEstimator) beginBlockAfterBranch() {
	f.dominatorDepth++
	f.beginBasicBlock()
}

func (f *compileCostEstimator) closeBlock() {
	top := len(f.blocks) - 1
	b := f.blocks[top]
	f.blocks = f.blocks[:top]
	f.compileSteps += compileStepsPerPointer * float64(b.branchCount) * float64(b.branchCount)
	switch {
	case top == 0: // end of the function
	case b.op == opLoop:
		b.maxLoopNesting++
		f.mergePoints = append(f.mergePoints, mergePoint{b.branchCount + 1, infiniteCount})
	case b.op == opIf, b.op == opElse, b.branchCount > 0:
		f.compileSteps += compileStepsPerPointer * 2 * float64(f.dominatorDepth)
		f.dominatorDepth = min(f.dominatorDepth, b.minBranchDominatorDepth) + 1
		if b.op != opBlock {
			f.dominatorDepth = b.dominatorDepth + 1
		}
		j := mergePoint{b.branchCount + 1, f.localSetCount - b.localSetCountAtStart}
		if f.loopCount > b.loopCountAtStart { // the compiler assumes that a loop changes every local until it proves otherwise
			j.differingLocals = infiniteCount
		}
		f.mergePoints = append(f.mergePoints, j)
		f.beginBasicBlock()
		f.blocksSinceMerge = 0
	}
	if top > 0 {
		f.blocks[top-1].maxLoopNesting = max(f.blocks[top-1].maxLoopNesting, b.maxLoopNesting)
	}
	f.maxLoopNesting = b.maxLoopNesting
}

func (f *compileCostEstimator) recordLocalAccess(op byte, i uint32) {
	if op == opLocalGet {
		f.compileSteps += compileStepsPerPointer*float64(f.blocksSinceMerge) + 3*float64(f.loopCount)
		if f.lastSetInBlock[i] != f.currentBlock && f.lastSetInBlock[i] != liveAcrossBlocksMarker {
			f.lastSetInBlock[i] = liveAcrossBlocksMarker
			f.crossBlockLocals++
		}
		return
	}
	f.localSetCount++
	if f.lastSetInBlock[i] != liveAcrossBlocksMarker {
		f.lastSetInBlock[i] = f.currentBlock
	}
}

// totalSteps returns the estimated compile steps of the completed function.
func (f *compileCostEstimator) totalSteps() float64 {
	joined := 0.0
	for _, j := range f.mergePoints {
		locals := float64(min(j.differingLocals, f.crossBlockLocals))
		joined += float64(j.predecessors) * locals * locals
	}
	return compileStepsPerFunction + f.compileSteps + joined*float64(f.maxLoopNesting+1) + compileStepsPerLivenessEntry*float64(f.currentBlock)*float64(f.crossBlockLocals)
}
