package component

import (
	"encoding/binary"

	"github.com/perigee-edge/perigee/internal/wasmbin"
)

// constant evaluates a constant expression and returns it as one instruction, without the end opcode. Shared libraries
// compute their base addresses from imported globals, but the linked module imports only functions.
func (l *linker) constant(m *module, r *reader) encoder {
	var stack []encoder
	for {
		c := instruction(r)
		arg := reader{b: c, pos: 1, end: len(c)}
		switch c[0] {
		case opEnd:
			if len(stack) != 1 {
				fail(r.pos, "const-expr", "a constant expression leaves %d values", len(stack))
			}
			return stack[0]
		case opGlobalGet:
			d := m.def(wasmbin.Global, arg.u32())
			if d.in.globals[d.index].value == nil {
				fail(r.pos, "const-expr", "a constant expression refers to an uninitialized global")
			}
			stack = append(stack, d.in.globals[d.index].value)
		case 0xd2: // ref.func
			out := encoder{0xd2}
			out.u32(l.index(wasmbin.Func, m.def(wasmbin.Func, arg.u32())))
			stack = append(stack, out)
		case 0x6a, 0x6b, 0x6c, 0x7c, 0x7d, 0x7e:
			if len(stack) < 2 {
				fail(r.pos, "const-expr", "a constant expression is missing an operand")
			}
			n := len(stack) - 2
			stack = append(stack[:n], compute(c[0], stack[n], stack[n+1]))
		default:
			stack = append(stack, c)
		}
	}
}

// compute adds, subtracts or multiplies two constants.
func compute(op byte, a, b encoder) encoder {
	x, y := integer(a), integer(b)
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
	out := encoder{a[0]}
	for x < -64 || x > 63 {
		out = append(out, byte(x)|0x80)
		x >>= 7
	}
	return append(out, byte(x)&0x7f)
}

// integer returns the value of an i32.const or i64.const.
func integer(c encoder) int64 {
	if c[0] != opI32Const && c[0] != opI64Const {
		fail(0, "const-expr", "a constant expression has a non-integer operand")
	}
	u, n := binary.Uvarint(c[1:])
	if n <= 0 {
		fail(0, "const-expr", "invalid integer constant")
	}
	if c[n]&0x40 != 0 && n < 10 {
		u |= ^uint64(0) << (7 * n)
	}
	return int64(u)
}
