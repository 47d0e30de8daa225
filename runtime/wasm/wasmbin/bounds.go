package wasmbin

import "math"

const (
	opDrop       = 0x1a
	opFirstLoad  = 0x28
	opI32Load8U  = 0x2d
	opFirstStore = 0x36
	opLastStore  = 0x3e
)

// boundsCheckMerger reduces the number of bounds checks in a function. wazero omits the check of a memory access if it
// has already checked a higher offset from the same base, but programs mostly access fields in ascending order. The
// merger therefore loads the highest byte first and drops it. wazero keeps only the check of that load.
//
// It merges only within a run: a sequence of instructions without branches, calls or other traps. If the added load
// traps, the run would have trapped with the same error. Stores between the two points are skipped, which nothing
// observes, because an instance is discarded after a trap.
type boundsCheckMerger struct {
	code     []byte    // a copy of the instructions
	probes   []pointer // the pointers of finished runs that get a load, in code order
	pointers []pointer // the pointers of the current run, in code order
	current  []int     // for each local, 1 + the index of its present value in pointers, or 0
	operands []int     // the operands pushed in the current run, as indices in pointers or notPointer
}

const notPointer = -1

// pointer is one value of a local within a run, and the memory accesses that use it as their base.
type pointer struct {
	local        uint32
	at           int    // an offset in the code at which the local has this value
	end          uint64 // the largest offset plus size of any access
	boundsChecks int    // the number of accesses that raised end
}

// merge rewrites the instructions in body[start:], which belong to a function with the given number of locals.
func (m *boundsCheckMerger) merge(body Encoder, start int, locals uint32) Encoder {
	m.code, m.probes = append(m.code[:0], body[start:]...), m.probes[:0]
	m.current = append(m.current, make([]int, max(0, int(locals)-len(m.current)))...)
	for r := (Reader{Data: m.code, End: len(m.code)}); r.remaining() > 0; {
		m.step(&r)
	}
	m.endRun()
	body = body[:start]
	copied := 0
	for _, p := range m.probes {
		body, copied = append(body, m.code[copied:p.at]...), p.at
		body.appendOp(opLocalGet, p.local)
		body = append(body, opI32Load8U, 0)
		body.U32(uint32(p.end - 1))
		body = append(body, opDrop)
	}
	return append(body, m.code[copied:]...)
}

// step reads one instruction and applies it to the operand stack.
func (m *boundsCheckMerger) step(r *Reader) {
	op := r.Byte()
	kind := opcodeImmediates[op]
	switch {
	case op == opLocalGet:
		m.pushLocal(r.U32(), r)
	case op == opLocalSet || op == opLocalTee:
		local := r.U32()
		m.pop()
		m.current[local] = 0
		if op == opLocalTee {
			m.pushLocal(local, r)
		}
	case op >= opFirstLoad && op <= opLastStore:
		r.U32() // the alignment
		end := uint64(r.U32()) + 1<<(kind-immMemArg)
		if op >= opFirstStore {
			m.pop()
		}
		if i := m.pop(); i != notPointer && end > m.pointers[i].end {
			m.pointers[i].end = end
			m.pointers[i].boundsChecks++
		}
		if op < opFirstStore {
			m.compute(0)
		}
	case op == opGlobalGet || (op >= opI32Const && op <= opF64Const):
		r.skipImmediates(kind)
		m.compute(0)
	case op == opGlobalSet || op == opDrop:
		r.skipImmediates(kind)
		m.pop()
	case op == opSelect:
		m.compute(3)
	case numericOperands[op] > 0:
		m.compute(numericOperands[op])
	case op == opBlock: // entering a block is not a branch
		r.skipAnyImmediates(kind)
	default:
		r.skipAnyImmediates(kind)
		m.endRun()
	}
}

// pushLocal pushes the value that a local has at the reader's position.
func (m *boundsCheckMerger) pushLocal(local uint32, r *Reader) {
	if m.current[local] == 0 {
		m.pointers = append(m.pointers, pointer{local: local, at: r.Pos})
		m.current[local] = len(m.pointers)
	}
	m.operands = append(m.operands, m.current[local]-1)
}

func (m *boundsCheckMerger) pop() int {
	n := len(m.operands) - 1
	if n < 0 {
		return notPointer
	}
	top := m.operands[n]
	m.operands = m.operands[:n]
	return top
}

// compute replaces n operands with a result that is not a local's value.
func (m *boundsCheckMerger) compute(n int) {
	m.operands = append(m.operands[:max(0, len(m.operands)-n)], notPointer)
}

// endRun keeps the pointers whose checks are worth merging, and forgets the rest.
func (m *boundsCheckMerger) endRun() {
	for _, p := range m.pointers {
		m.current[p.local] = 0
		if p.boundsChecks > 1 && p.end <= math.MaxUint32 {
			m.probes = append(m.probes, p)
		}
	}
	m.pointers, m.operands = m.pointers[:0], m.operands[:0]
}

// numericOperands holds the number of operands of each numeric instruction that cannot trap, and 0 for other opcodes.
var numericOperands = func() (t [256]int) {
	for _, r := range [][3]int{
		{0x45, 0x45, 1}, {0x46, 0x4f, 2}, {0x50, 0x50, 1}, {0x51, 0x66, 2}, // comparisons
		{0x67, 0x69, 1}, {0x6a, 0x6c, 2}, {0x71, 0x78, 2}, // i32, without divisions
		{0x79, 0x7b, 1}, {0x7c, 0x7e, 2}, {0x83, 0x8a, 2}, // i64, without divisions
		{0x8b, 0x91, 1}, {0x92, 0x98, 2}, {0x99, 0x9f, 1}, {0xa0, 0xa6, 2}, // f32 and f64
		{0xa7, 0xa7, 1}, {0xac, 0xad, 1}, {0xb2, 0xc4, 1}, // conversions, without truncations
	} {
		for op := r[0]; op <= r[1]; op++ {
			t[op] = r[2]
		}
	}
	return t
}()
