package component

import (
	"encoding/binary"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// evalConstExpr evaluates a constant expression and returns it as one instruction, without the end opcode. Shared
// libraries compute their base addresses from imported globals, but the linked module imports only functions.
func (l *linker) evalConstExpr(m *moduleInstance, r *wasmbin.Reader) wasmbin.Encoder {
	var stack []wasmbin.Encoder
	for {
		c := readConstInstruction(r)
		arg := wasmbin.Reader{Data: c, Pos: 1, End: len(c)}
		switch c[0] {
		case opEnd:
			if len(stack) != 1 {
				panicInvalid(r.Pos, "const-expr", "a constant expression produces %d values instead of one", len(stack))
			}
			return stack[0]
		case opGlobalGet:
			d := m.lookupDef(wasmbin.Global, arg.U32())
			if d.owner.globals[d.index].evaluatedInit == nil {
				panicInvalid(r.Pos, "const-expr", "a constant expression refers to an uninitialized global")
			}
			stack = append(stack, d.owner.globals[d.index].evaluatedInit)
		case 0xd2: // ref.func
			out := wasmbin.Encoder{0xd2}
			out.U32(l.outputIndex(wasmbin.Func, m.lookupDef(wasmbin.Func, arg.U32())))
			stack = append(stack, out)
		case 0x6a, 0x6b, 0x6c, 0x7c, 0x7d, 0x7e:
			if len(stack) < 2 {
				panicInvalid(r.Pos, "const-expr", "a constant expression is missing an operand")
			}
			n := len(stack) - 2
			stack = append(stack[:n], foldConstants(c[0], stack[n], stack[n+1]))
		default:
			stack = append(stack, c)
		}
	}
}

// foldConstants adds, subtracts or multiplies two constants.
func foldConstants(op byte, a, b wasmbin.Encoder) wasmbin.Encoder {
	x, y := decodeIntConst(a), decodeIntConst(b)
	switch op {
	case 0x6a, 0x7c:
		x += y
	case 0x6b, 0x7d:
		x -= y
	case 0x6c, 0x7e:
		x *= y
	}
	if a[0] == opI32Const {
		x = int64(int32(x))
	}
	out := wasmbin.Encoder{a[0]}
	for x < -64 || x > 63 {
		out = append(out, byte(x)|0x80)
		x >>= 7
	}
	return append(out, byte(x)&0x7f)
}

// decodeIntConst returns the value of an i32.const or i64.const.
func decodeIntConst(c wasmbin.Encoder) int64 {
	if c[0] != opI32Const && c[0] != opI64Const {
		panicInvalid(0, "const-expr", "a constant expression has a non-integer operand")
	}
	u, n := binary.Uvarint(c[1:])
	if n <= 0 {
		panicInvalid(0, "const-expr", "invalid integer constant")
	}
	if c[n]&0x40 != 0 && n < 10 {
		u |= ^uint64(0) << (7 * n)
	}
	return int64(u)
}
