package wasmbin

// Opcodes used to expand remainders. Adding toI64 to an i32 arithmetic opcode gives its i64 form.
const (
	opSelect   = 0x1b
	opI32Ne    = 0x47
	opI64Ne    = 0x52
	opI32Mul   = 0x6c
	opI32DivS  = 0x6d
	opI32DivU  = 0x6e
	opI32RemS  = 0x6f
	opI32RemU  = 0x70
	opI64RemS  = 0x81
	opI64RemU  = 0x82
	toI64      = opI64Sub - opI32Sub
	toDivision = opI32RemS - opI32DivS
)

// remainder emits x - x/y*y in place of a remainder instruction. On arm64, wazero 1.12.0 computes remainders in two
// steps and can lose the intermediate result when it spills registers (wazero#2508). A signed divisor of -1 is replaced
// by 1, which also gives 0 and avoids the overflow trap for the minimum integer.
func (f *funcRewriter) remainder(op byte) {
	operand, wide, constant, unequal := f.operands[0], byte(0), byte(opI32Const), byte(opI32Ne)
	if op >= opI64RemS {
		operand, wide, constant, unequal = f.operands[1], toI64, opI64Const, opI64Ne
	}
	x, y := operand, operand+1
	if op == opI32RemS || op == opI64RemS {
		f.out.op(opLocalTee, y)
		f.out.constant(constant, 1)
		f.out.op(opLocalGet, y)
		f.out.constant(constant, -1)
		f.out = append(f.out, unequal, opSelect)
	}
	f.out.op(opLocalSet, y)
	f.out.op(opLocalTee, x)
	f.out.op(opLocalGet, x)
	f.out.op(opLocalGet, y)
	f.out = append(f.out, op-toDivision)
	f.out.op(opLocalGet, y)
	f.out = append(f.out, opI32Mul+wide, opI32Sub+wide)
}
