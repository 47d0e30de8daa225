package wasmbin

import "slices"

// flow estimates the compile cost of a function's control flow. Several compiler passes are superlinear: each branch
// walks up the dominator tree, each read of a local searches back for its definition, and each merge point is checked
// against the locals that may differ, once per level of loop nesting.
//
// The estimate is an upper bound that depends only on the module, so every machine reaches the same verdict. A CPU time
// limit would reject ordinary Go programs on busy machines. Multiplying blocks by locals would be simpler, but
// overestimates unoptimized C, which can have ten thousand short-lived locals.
type flow struct {
	blocks  []frame
	joins   []join
	set     []uint32 // per local, the basic block that last set it, or liveAcrossBlocks
	current uint32   // current basic block

	depth   int64 // upper bound on the current block's depth in the dominator tree
	run     int64 // basic blocks since the last merge point
	loops   int64 // loops seen so far
	sets    int64 // instructions that set locals
	crosses int64 // locals that live in more than one basic block
	nested  int64 // maximum loop nesting depth
	steps   float64
}

// frame is an open block on the control stack.
type frame struct {
	op          byte
	branches    int64 // number of branches to the block's label
	depth       int64 // dominator depth at the start of the block
	least       int64 // minimum dominator depth of a branch to the label
	loops, sets int64 // values of flow.loops and flow.sets at the start of the block
	nested      int64 // maximum loop nesting depth inside the block
}

// join is a control flow merge point.
type join struct{ ways, locals int64 }

const (
	liveAcrossBlocks = 1<<32 - 1 // marks an entry of flow.set whose local is read in another basic block
	deepest          = 1 << 40

	// Costs of following a pointer and of storing a liveness entry, relative to one step of the compiler's inner loop.
	walkSteps = 10
	liveSteps = 30

	// Fixed cost per function: 25 microseconds, plus one check per type.
	functionSteps = 6_000
	typeSteps     = 5

	loopDepth = 4 // basic blocks that fuel metering adds to a loop
)

// begin resets the state for a new function.
func (f *flow) begin(locals uint64) {
	set := slices.Grow(f.set[:0], int(locals))[:locals]
	clear(set)
	*f = flow{blocks: append(f.blocks[:0], frame{least: deepest}), joins: f.joins[:0], set: set}
}

// next begins a basic block.
func (f *flow) next() { f.current++; f.run++ }

func (f *flow) open(op byte) {
	f.blocks = append(f.blocks, frame{op: op, depth: f.depth, least: deepest, loops: f.loops, sets: f.sets})
	switch op {
	case opLoop:
		f.loops++
		f.depth += loopDepth
		f.steps += walkSteps * loopDepth * float64(f.depth)
		f.next()
		f.run = 0
	case opIf:
		f.depth++
		f.steps += walkSteps * 2 * float64(f.depth) // every if has an else branch, even an implicit one
		f.next()
	}
}

// beginElse switches the current if block to its else branch.
func (f *flow) beginElse() {
	f.branch(0)
	top := &f.blocks[len(f.blocks)-1]
	top.op = opElse
	f.depth = top.depth + 1
	f.next()
}

func (f *flow) branch(label uint32) {
	b := &f.blocks[len(f.blocks)-1-int(label)]
	b.branches++
	b.least = min(b.least, f.depth)
	f.steps += walkSteps * 2 * float64(f.depth)
}

// after starts the basic block that follows a branch.
func (f *flow) after() {
	f.depth++
	f.next()
}

func (f *flow) close() {
	top := len(f.blocks) - 1
	b := f.blocks[top]
	f.blocks = f.blocks[:top]
	f.steps += walkSteps * float64(b.branches) * float64(b.branches)
	switch {
	case top == 0: // end of the function
	case b.op == opLoop:
		b.nested++
		f.joins = append(f.joins, join{b.branches + 1, deepest})
	case b.op == opIf, b.op == opElse, b.branches > 0:
		f.steps += walkSteps * 2 * float64(f.depth)
		f.depth = min(f.depth, b.least) + 1
		if b.op != opBlock {
			f.depth = b.depth + 1
		}
		j := join{b.branches + 1, f.sets - b.sets}
		if f.loops > b.loops { // the compiler assumes that a loop changes every local until it proves otherwise
			j.locals = deepest
		}
		f.joins = append(f.joins, j)
		f.next()
		f.run = 0
	}
	if top > 0 {
		f.blocks[top-1].nested = max(f.blocks[top-1].nested, b.nested)
	}
	f.nested = b.nested
}

func (f *flow) local(op byte, i uint32) {
	if op == opLocalGet {
		f.steps += walkSteps*float64(f.run) + 3*float64(f.loops)
		if f.set[i] != f.current && f.set[i] != liveAcrossBlocks {
			f.set[i] = liveAcrossBlocks
			f.crosses++
		}
		return
	}
	f.sets++
	if f.set[i] != liveAcrossBlocks {
		f.set[i] = f.current
	}
}

// total returns the estimated compile steps of the completed function.
func (f *flow) total() float64 {
	joined := 0.0
	for _, j := range f.joins {
		locals := float64(min(j.locals, f.crosses))
		joined += float64(j.ways) * locals * locals
	}
	return functionSteps + f.steps + joined*float64(f.nested+1) + liveSteps*float64(f.current)*float64(f.crosses)
}
