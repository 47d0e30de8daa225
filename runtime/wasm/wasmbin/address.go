package wasmbin

// This file works around wazero 1.12.0's handling of addresses of 2 GiB and more. Read the argument again when
// upgrading wazero; TestAccessesNear2GiBAnd4GiBStayInsideGuestMemory checks it against the interpreter.
//
// Every load and store, scalar or vector, accesses base + zeroExtend(address) + offset after a 64-bit bounds check. The
// check is always right. When wazero reuses a check after a call or a merge of branches, it computes the sum again, and
// the amd64 backend folds the extension into the addressing mode (lowerAddendFromInstr). That goes wrong in two ways.
//
// First, a constant address is sign-extended, so the access lands up to 2 GiB below the memory. hideHighConstants
// leaves no such constant:
//
//   - Only i32.const yields a 32-bit constant with its top bit set. wazero folds no arithmetic or conversions, inlines no
//     calls, and loads globals instead of using their initializers.
//   - A constant keeps its identity through the operand stack, locals, global.set followed by global.get, block
//     parameters with a single source, and shifts by zero. All of these forward whatever value they are given, so
//     replacing the constant where it is defined covers them.
//   - The replacement is the last step for every function body, so it covers the instrumentation and linked components.
//
// Second, any other address is used as a 64-bit register, whose upper half is assumed to be zero. Only i32.load8_s and
// i32.load16_s break that assumption, and only for results of 0xffff8000 and more. An instruction that changes the value
// also clears the upper half. Such addresses lie beyond MaxMemoryBytes, so they never pass the first check.
//
// Static offsets of 2 GiB and more go through a 64-bit register. Bulk operations extend their operands with separate
// instructions. Table indices are checked against far smaller sizes. Check rejects atomics, 64-bit memories and
// encodings that wazero would decode differently. The arm64 backend extends constants and registers correctly
// (collectAddends), so its code is left alone.

// MaxMemoryBytes is the size beyond which the host must not let a memory grow: one page less than 4 GiB. On both
// architectures, wazero reads the size as 32 bits, so a memory of 4 GiB would appear to be empty.
const MaxMemoryBytes = 1<<32 - 1<<log2PageBytes

const (
	opFirstNumeric = 0x45
	opI32Or        = 0x72
	opLastNumeric  = 0xc4
)

// hideHighConstants appends a function body to out, replacing each i32 constant of 2 GiB or more that could become an
// address with constant | 0. The added instructions cost no fuel.
func hideHighConstants(out, body Encoder) Encoder {
	r := Reader{Data: body, End: len(body)}
	for groups := r.U32(); groups > 0; groups-- {
		r.U32()
		r.Pos++
	}
	copied := 0
	for r.remaining() > 0 {
		if op := r.Byte(); op != opI32Const {
			r.skipAnyImmediates(opcodeImmediates[op])
		} else if r.readSignedLEB(32) < 0 && !consumesTopOperand(body[r.Pos]) {
			out, copied = append(out, body[copied:r.Pos]...), r.Pos
			out = append(out, opI32Const, 0, opI32Or)
		}
	}
	return append(out, body[copied:]...)
}

// consumesTopOperand reports whether an instruction neither forwards its top operand nor uses it as an address. A shift
// by zero forwards its other operand, and a store's address is also the other one. This exempts most negative constants,
// such as masks and decrements, which stay immediate operands in the machine code.
func consumesTopOperand(op byte) bool {
	return (op >= opFirstNumeric && op <= opLastNumeric) || (op >= opFirstStore && op <= opLastStore)
}
