package wasmbin

// Costs in units of fuel. Each instruction costs one unit, except for those that generate no machine code.
const (
	instructionFuel      = 1
	callFuel             = 4    // setting up a stack frame
	memoryGrowFuel       = 1024 // memory.grow calls the host
	log2BulkBytesPerFuel = 3    // bulk operations cost one unit for 1<<log2BulkBytesPerFuel bytes or entries

	bulkChunkBytes = 1 << 20 // bytes per chunk of a bulk memory operation, which takes a few hundred microseconds

	maxUndeductedLoopFuel    = 1000 // fuel that a loop accumulates in a local before deducting them from the fuel global
	maxUncheckedLeafFuncFuel = 64   // maximum cost of a function without loops or calls that skips the fuel check
)

// Limits for the call stack, in units of at most 1 KiB of engine stack. A guest starts with DepthIncrement units and
// asks the host for more when they run out, so the host can track stack growth up to MaxDepth.
const (
	DepthIncrement = 512
	MaxDepth       = 128 << 10
)

// stackFrameDepthUnits returns an upper bound on a function's frame size, in depth units. Every local and operand may need a
// 16-byte slot. An operand takes at least two bytes of code, and a call adds one for each result after the first.
func stackFrameDepthUnits(locals uint64, body, results int) int64 {
	bytes := 64 + 16*int64(locals) + 8*int64(body) + 16*int64(results)
	return min((bytes+1023)/1024, MaxDepth)
}
