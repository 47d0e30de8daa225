package wasmbin

// Opcodes used to expand remainders. Adding i32ToI64OpcodeOffset to an i32 arithmetic opcode gives its i64 form.
const (
	opSelect             = 0x1b
	opI32Ne              = 0x47
	opI64Ne              = 0x52
	opI32Mul             = 0x6c
	opI32DivS            = 0x6d
	opI32DivU            = 0x6e
	opI32RemS            = 0x6f
	opI32RemU            = 0x70
	opI64RemS            = 0x81
	opI64RemU            = 0x82
	i32ToI64OpcodeOffset = opI64Sub - opI32Sub
	remToDivOpcodeOffset = opI32RemS - opI32DivS
)

// emitRemainderAsDivision emits x - x/y*y in place of a remainder instruction. On arm64, wazero 1.12.0 computes
// remainders in two steps and can lose the intermediate result when it spills registers (wazero#2508). A signed divisor
// of -1 is replaced by 1, which also gives 0 and avoids the overflow trap for the minimum integer.
func (f *funcRewriter) emitRemainderAsDivision(op byte) {
	operand, wide, constant, unequal := f.remainderScratchLocals[0], byte(0), byte(opI32Const), byte(opI32Ne)
	if op >= opI64RemS {
		operand, wide, constant, unequal = f.remainderScratchLocals[1], i32ToI64OpcodeOffset, opI64Const, opI64Ne
	}
	x, y := operand, operand+1
	if op == opI32RemS || op == opI64RemS {
		f.out.appendOp(opLocalTee, y)
		f.out.appendConst(constant, 1)
		f.out.appendOp(opLocalGet, y)
		f.out.appendConst(constant, -1)
		f.out = append(f.out, unequal, opSelect)
	}
	f.out.appendOp(opLocalSet, y)
	f.out.appendOp(opLocalTee, x)
	f.out.appendOp(opLocalGet, x)
	f.out.appendOp(opLocalGet, y)
	f.out = append(f.out, op-remToDivOpcodeOffset)
	f.out.appendOp(opLocalGet, y)
	f.out = append(f.out, opI32Mul+wide, opI32Sub+wide)
}
