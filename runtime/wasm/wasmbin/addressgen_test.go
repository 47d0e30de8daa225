//go:build linux || darwin

package wasmbin_test

import (
	"encoding/binary"
	"math"
	"math/rand/v2"

	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// The locals of a generated function, whose type is (i64, v128) -> i64.
const (
	sumLocal = iota // a checksum of everything that was loaded
	vectorLocal
	scratchLocal
	firstPointerLocal

	pointerCount = 3
)

const (
	pageBytes = 1 << 16
	reach     = 96 // the largest distance of an address from a boundary, in bytes
)

// accessGenerator generates functions that access memory near its boundaries.
type accessGenerator struct {
	*rand.Rand
	module   Module
	size     int64 // initial size of the memory in bytes
	identity int   // a function (i32) -> i32
	pointers [pointerCount]uint32
}

func newAccessGenerator(rng *rand.Rand, pages int) *accessGenerator {
	g := &accessGenerator{Rand: rng, size: int64(pages) * pageBytes}
	g.module.Memory(pages, 0)
	g.module.PassiveData(string(Repeat(8, "0123456789")))
	g.identity = g.module.Func("i:i", 0, 0x20, 0)
	return g
}

// boundaries returns the addresses near which the functions access memory.
func (g *accessGenerator) boundaries() []int64 {
	return []int64{0, 1 << 31, g.size, g.size + pageBytes, 1 << 32}
}

// address returns an address near a boundary. Few are out of bounds, so that most functions run to their end.
func (g *accessGenerator) address() uint32 {
	for {
		a := uint32(g.boundaries()[g.IntN(len(g.boundaries()))] + g.Int64N(2*reach) - reach)
		if int64(a)+16 <= g.size || g.IntN(40) == 0 {
			return a
		}
	}
}

func i32(v uint32) []byte { return Const(int(int32(v))) }

// value returns code that pushes v in one of the ways in which a compiler might track or mis-extend it.
func (g *accessGenerator) value(v uint32) []byte {
	if v >= 0xffff8000 && g.IntN(2) == 0 { // i32.load16_s
		return Cat(Const(0), i32(v), 0x3b, 0, 0, Const(0), 0x2e, 0, 0)
	}
	condition := Cat(0x20, sumLocal, 0xa7, Const(1), 0x71)
	switch g.IntN(24) {
	case 0: // local.tee
		return Cat(g.value(v), 0x22, scratchLocal)
	case 1: // global.set, global.get
		global := ULEB128(uint64(g.module.Global(0)))
		return Cat(g.value(v), 0x24, global, 0x23, global)
	case 2: // a global's initializer
		return Cat(0x23, ULEB128(uint64(g.module.Global(int(int32(v))))))
	case 3: // a block's result, with br_if
		return Cat(0x02, 0x7f, g.value(v), condition, 0x0d, 0, 0x0b)
	case 4: // a redundant parameter of the block after an if
		return Cat(g.value(v), 0x21, scratchLocal, condition, 0x04, 0x7f, 0x20, scratchLocal, 0x05, 0x20, scratchLocal, 0x0b)
	case 5: // a loop's parameter
		return Cat(g.value(v), 0x03, SLEB128(int64(g.module.Type("i:i"))), 0x0b)
	case 6: // a shift or rotation that does nothing
		return Cat(g.value(v), Const(32*(g.IntN(3)-1)), 0x74+g.IntN(5))
	case 7: // select
		return Cat(g.value(v), g.value(v), condition, 0x1b)
	case 8: // i32.wrap_i64
		return Cat(Const64(int64(g.Uint64()<<32|uint64(v))), 0xa7)
	case 9: // i64.extend_i32_s or _u, i32.wrap_i64
		return Cat(g.value(v), 0xac+g.IntN(2), 0xa7)
	case 10: // i32.add
		part := g.Uint32()
		return Cat(g.value(v-part), i32(part), 0x6a)
	case 11: // i32.reinterpret_f32
		return Cat(0x43, binary.LittleEndian.AppendUint32(nil, v), 0xbc)
	case 12: // i32.trunc_sat_f64_s
		return Cat(0x44, binary.LittleEndian.AppendUint64(nil, math.Float64bits(float64(int32(v)))), 0xfc, 2)
	case 13: // i32x4.splat, i32x4.extract_lane
		return Cat(g.value(v), 0xfd, 0x11, 0xfd, 0x1b, g.IntN(4))
	case 14: // i32.div_s
		return Cat(g.value(v), Const(1), 0x6d)
	case 15:
		return Cat(g.value(v), Call(g.identity))
	case 16: // the value stays on the stack during a call
		return Cat(g.value(v), Const(0), Call(g.identity), 0x1a)
	}
	return i32(v)
}

// operand returns code that pushes a base address, and a memory argument whose offset may lead to another boundary.
func (g *accessGenerator) operand() (base, memArg []byte) {
	i := g.IntN(pointerCount)
	v, base := g.pointers[i], Cat(0x20, firstPointerLocal+i)
	if g.IntN(6) == 0 {
		v = g.address()
		base = g.value(v)
	}
	offset := uint32(0)
	if target := g.address(); g.IntN(2) == 0 && (target >= v || g.IntN(40) == 0) { // the sum exceeds 32 bits if target < v
		offset = target - v
	}
	return base, Cat(0, ULEB128(uint64(offset)))
}

// accumulate returns code that mixes an i64 into the checksum.
func accumulate(value ...any) []byte {
	return Cat(0x20, sumLocal, Const64(31), 0x7e, Cat(value...), 0x7c, 0x21, sumLocal)
}

// access returns a load or store of any type.
func (g *accessGenerator) access() []byte {
	base, memArg := g.operand()
	sum, vector := Cat(0x20, sumLocal), Cat(0x20, vectorLocal)
	keepVector := Cat(0x21, vectorLocal, accumulate(vector, 0xfd, 0x1d, 0), accumulate(vector, 0xfd, 0x1d, 1))
	switch g.IntN(8) {
	case 0, 1, 2:
		toI64 := map[byte][]byte{'i': {0xad}, 'f': {0xbc, 0xad}, 'F': {0xbd}}
		const types = "iIfFiiiiIIIIII"
		n := g.IntN(len(types))
		return accumulate(base, 0x28+n, memArg, toI64[types[n]])
	case 3, 4:
		fromI64 := map[byte][]byte{'i': {0xa7}, 'f': {0xa7, 0xbe}, 'F': {0xbf}}
		const types = "iIfFiiIII"
		n := g.IntN(len(types))
		return Cat(base, sum, fromI64[types[n]], 0x36+n, memArg)
	case 5: // v128.load and its extending, splat and zero forms
		return Cat(base, 0xfd, []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 0x5c, 0x5d}[g.IntN(13)], memArg, keepVector)
	case 6: // load a lane
		return Cat(base, vector, 0xfd, 0x54+g.IntN(4), memArg, g.IntN(2), keepVector)
	}
	if g.IntN(2) == 0 { // store a lane
		return Cat(base, vector, 0xfd, 0x58+g.IntN(4), memArg, g.IntN(2))
	}
	return Cat(base, vector, 0xfd, 0x0b, memArg)
}

// bulk returns memory.init, memory.copy or memory.fill.
func (g *accessGenerator) bulk() []byte {
	to, _ := g.operand()
	from, _ := g.operand()
	length := g.Uint32N(24)
	switch g.IntN(40) {
	case 0: // always out of bounds
		length = math.MaxUint32 - g.Uint32N(reach)
	case 1: // two chunks, which end near a boundary
		length += 1 << 20
		to, from = g.value(g.address()-length), g.value(g.address()-length)
	}
	switch g.IntN(3) {
	case 0:
		return Cat(to, Const(g.IntN(40)), g.value(length), 0xfc, 8, 0, 0)
	case 1:
		return Cat(to, from, g.value(length), 0xfc, 10, 0, 0)
	}
	return Cat(to, Const(g.IntN(256)), g.value(length), 0xfc, 11, 0)
}

// statements returns accesses mixed with everything after which wazero reuses a bounds check with a new address.
func (g *accessGenerator) statements(n int) (code []byte) {
	for range n {
		switch g.IntN(16) {
		case 0, 1, 2:
			code = Cat(code, Const(0), Call(g.identity), 0x1a)
		case 3: // memory.grow, memory.size
			code = Cat(code, accumulate(Const(g.IntN(2)), 0x40, 0, 0xad), accumulate(0x3f, 0, 0xad))
		case 4:
			code = Cat(code, 0x20, sumLocal, 0xa7, Const(2), 0x71, 0x04, 0x40, g.statements(n/4), 0x05, g.statements(n/4), 0x0b)
		case 5:
			code = Cat(code, Loop(g.statements(n/4)))
		case 6:
			code = Cat(code, g.bulk())
		default:
			code = Cat(code, g.access())
		}
	}
	return code
}

// exportFunction adds a random function and returns its instructions.
func (g *accessGenerator) exportFunction(name string) (code []byte) {
	for i := range g.pointers {
		g.pointers[i] = g.address()
		code = Cat(code, g.value(g.pointers[i]), 0x21, firstPointerLocal+i)
	}
	code = Cat(code, g.statements(4+g.IntN(12)), 0x20, sumLocal)
	g.module.Export(name, 0, g.module.Func("Iv:I", 1+pointerCount, code))
	return code
}
