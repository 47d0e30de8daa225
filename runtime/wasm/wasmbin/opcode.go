package wasmbin

// immediateKind is the kind of immediate operand that follows an opcode.
type immediateKind byte

// The kinds of immediates. immInvalid is the zero value, so an opcode that is missing from a table is rejected.
const (
	immInvalid immediateKind = iota
	immNone
	immBlockType
	immElse
	immEnd
	immLabel
	immBrTable
	immCall
	immCallIndirect
	immLocalIndex
	immGlobalIndex
	immTableIndex
	immI32
	immI64
	immF32
	immF64
	immRefNull
	immRefFunc
	immSelectTypes
	immMemoryIndex // a memory index, which must be a zero byte (memory.size, memory.grow)
	immMemArg      // a memory argument; add the log2 of the access size: immMemArg+0 accesses 1 byte, immMemArg+4 accesses 16
	immMemArg2
	immMemArg4
	immMemArg8
	immMemArg16
	immLane2 // immLaneN is a lane index below N; immShuffle is 16 lane indices below 32
	immLane4
	immLane8
	immLane16
	immShuffle
	immV128
	immMemLane // a memory argument and a lane index; immMemLane+0 has 8-bit lanes, immMemLane+3 has 64-bit lanes
	immMemLane16
	immMemLane32
	immMemLane64
	immPrefixFC
	immPrefixFD
	proposalExceptions // this and the following kinds are unsupported proposals
	proposalTailCalls
	proposalGC
	proposalThreads
)

func (i immediateKind) proposalName() string {
	return [...]string{"exceptions", "tail-calls", "gc", "threads"}[i-proposalExceptions]
}

// fillOpcodeRange fills table[from:to+1].
func fillOpcodeRange(t *[256]immediateKind, from, to int, i immediateKind) {
	for op := from; op <= to; op++ {
		t[op] = i
	}
}

// opcodeImmediates is the table of one-byte instructions.
var opcodeImmediates = func() (t [256]immediateKind) {
	t[0x00], t[0x01] = immNone, immNone           // unreachable, nop
	fillOpcodeRange(&t, 0x02, 0x04, immBlockType) // block, loop, if
	t[0x05], t[0x0b] = immElse, immEnd
	fillOpcodeRange(&t, 0x06, 0x0a, proposalExceptions) // try, catch, throw, rethrow, throw_ref
	t[0x0c], t[0x0d] = immLabel, immLabel               // br, br_if
	t[0x0e], t[0x0f] = immBrTable, immNone
	t[0x10], t[0x11] = immCall, immCallIndirect
	t[0x12], t[0x13] = proposalTailCalls, proposalTailCalls
	t[0x14], t[0x15] = proposalGC, proposalTailCalls // call_ref, return_call_ref
	t[0x18], t[0x19], t[0x1f] = proposalExceptions, proposalExceptions, proposalExceptions
	t[0x1a], t[0x1b], t[0x1c] = immNone, immNone, immSelectTypes
	fillOpcodeRange(&t, 0x20, 0x22, immLocalIndex)
	fillOpcodeRange(&t, 0x23, 0x24, immGlobalIndex)
	fillOpcodeRange(&t, 0x25, 0x26, immTableIndex)
	for i, log := range []int{2, 3, 2, 3, 0, 0, 1, 1, 0, 0, 1, 1, 2, 2, 2, 3, 2, 3, 0, 1, 0, 1, 2} {
		t[0x28+i] = immMemArg + immediateKind(log) // i32.load … i64.store32
	}
	t[0x3f], t[0x40] = immMemoryIndex, immMemoryIndex
	t[0x41], t[0x42], t[0x43], t[0x44] = immI32, immI64, immF32, immF64
	fillOpcodeRange(&t, 0x45, 0xc4, immNone) // comparisons, arithmetic, conversions, sign extension
	t[0xd0], t[0xd1], t[0xd2] = immRefNull, immNone, immRefFunc
	fillOpcodeRange(&t, 0xd3, 0xd6, proposalGC) // ref.eq, ref.as_non_null, br_on_null …
	t[0xfb], t[0xfc], t[0xfd], t[0xfe] = proposalGC, immPrefixFC, immPrefixFD, proposalThreads
	return t
}()

// vectorOpcodeImmediates is the table of instructions after 0xfd.
var vectorOpcodeImmediates = func() (t [256]immediateKind) {
	fillOpcodeRange(&t, 0x0e, 0xff, immNone)
	for i, log := range []int{4, 3, 3, 3, 3, 3, 3, 0, 1, 2, 3, 4} {
		t[i] = immMemArg + immediateKind(log) // v128.load … v128.store
	}
	t[0x0c], t[0x0d] = immV128, immShuffle
	fillOpcodeRange(&t, 0x15, 0x17, immLane16)
	fillOpcodeRange(&t, 0x18, 0x1a, immLane8)
	fillOpcodeRange(&t, 0x1b, 0x1c, immLane4)
	fillOpcodeRange(&t, 0x1d, 0x1e, immLane2)
	fillOpcodeRange(&t, 0x1f, 0x20, immLane4)
	fillOpcodeRange(&t, 0x21, 0x22, immLane2)
	for i := range 4 {
		t[0x54+i] = immMemLane + immediateKind(i) // load lane
		t[0x58+i] = immMemLane + immediateKind(i) // store lane
	}
	t[0x5c], t[0x5d] = immMemArg4, immMemArg8 // load zero
	for _, gap := range []int{0x9a, 0xa2, 0xa5, 0xa6, 0xaf, 0xb0, 0xb2, 0xb3, 0xb4, 0xbb, 0xc2, 0xc5, 0xc6, 0xcf, 0xd0, 0xd2, 0xd3, 0xd4, 0xe2, 0xee} {
		t[gap] = immInvalid
	}
	return t
}()
