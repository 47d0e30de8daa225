// Package wasmtest builds small WebAssembly modules for tests, including misbehaving guests and malformed files. It
// deliberately performs no validation.
package wasmtest

import (
	"encoding/binary"
	"strings"
	"time"
)

// Module is a module under construction. Import functions before adding others: indices count
// imports first.
type Module struct {
	types, imports, funcs, tables, memory, globals, exports, bodies, data, names [][]byte

	start          []byte
	nextFuncIndex  int
	hasPassiveData bool
}

// Preamble is the beginning of every core module.
const Preamble = "\x00asm\x01\x00\x00\x00"

// ULEB128 encodes an unsigned LEB128.
func ULEB128(n uint64) []byte { return binary.AppendUvarint(nil, n) }

// SLEB128 encodes a signed LEB128.
func SLEB128(n int64) (out []byte) {
	for {
		c := byte(n & 0x7f)
		n >>= 7
		if (n == 0 && c&0x40 == 0) || (n == -1 && c&0x40 != 0) {
			return append(out, c)
		}
		out = append(out, c|0x80)
	}
}

// Cat joins byte strings; ints are opcodes and other single bytes.
func Cat(parts ...any) (out []byte) {
	for _, p := range parts {
		switch p := p.(type) {
		case []byte:
			out = append(out, p...)
		case string:
			out = append(out, p...)
		case int:
			out = append(out, byte(p))
		}
	}
	return out
}

// Repeat repeats a byte string.
func Repeat(n int, parts ...any) []byte {
	return []byte(strings.Repeat(string(Cat(parts...)), n))
}

// Section encodes one section.
func Section(id int, parts ...any) []byte {
	content := Cat(parts...)
	return Cat(id, ULEB128(uint64(len(content))), content)
}

// Vec encodes a length-prefixed vector.
func Vec(items ...[]byte) []byte {
	out := ULEB128(uint64(len(items)))
	for _, it := range items {
		out = append(out, it...)
	}
	return out
}

// Name encodes a name.
func Name(s string) []byte { return Cat(ULEB128(uint64(len(s))), s) }

var valueTypes = map[rune]byte{'i': 0x7f, 'I': 0x7e, 'f': 0x7d, 'F': 0x7c, 'v': 0x7b, 'r': 0x70, 'x': 0x6f}

func encodeValueTypes(s string) []byte {
	out := ULEB128(uint64(len(s)))
	for _, c := range s {
		out = append(out, valueTypes[c])
	}
	return out
}

// Type adds a function type, written "iI:f" for (i32, i64) -> f32, and returns its index.
func (m *Module) Type(sig string) int {
	params, results, _ := strings.Cut(sig, ":")
	m.types = append(m.types, Cat(0x60, encodeValueTypes(params), encodeValueTypes(results)))
	return len(m.types) - 1
}

// Import adds an imported function and returns its index.
func (m *Module) Import(module, name, sig string) int {
	m.imports = append(m.imports, Cat(Name(module), Name(name), 0, ULEB128(uint64(m.Type(sig)))))
	m.nextFuncIndex++
	return m.nextFuncIndex - 1
}

// Func adds a function with the given i32 locals and body (without its end) and returns its index.
func (m *Module) Func(sig string, locals int, body ...any) int {
	m.funcs = append(m.funcs, ULEB128(uint64(m.Type(sig))))
	code := Cat(1, ULEB128(uint64(locals)), 0x7f, Cat(body...), 0x0b)
	m.bodies = append(m.bodies, Cat(ULEB128(uint64(len(code))), code))
	m.nextFuncIndex++
	return m.nextFuncIndex - 1
}

// Export adds an export. kind is 0 for a function and 2 for the memory.
func (m *Module) Export(name string, kind, index int) {
	m.exports = append(m.exports, Cat(Name(name), kind, ULEB128(uint64(index))))
}

// Memory adds the memory, with a maximum if it is positive, and exports it as "memory".
func (m *Module) Memory(pages, maximum int) {
	if maximum > 0 {
		m.memory = [][]byte{Cat(1, ULEB128(uint64(pages)), ULEB128(uint64(maximum)))}
	} else {
		m.memory = [][]byte{Cat(0, ULEB128(uint64(pages)))}
	}
	m.Export("memory", 2, 0)
}

// Table adds a table of function references, with a maximum if it is positive.
func (m *Module) Table(size, maximum int) {
	if maximum > 0 {
		m.tables = append(m.tables, Cat(0x70, 1, ULEB128(uint64(size)), ULEB128(uint64(maximum))))
	} else {
		m.tables = append(m.tables, Cat(0x70, 0, ULEB128(uint64(size))))
	}
}

// Global adds a mutable i32 and returns its index.
func (m *Module) Global(value int) int {
	m.globals = append(m.globals, Cat(0x7f, 1, Const(value), 0x0b))
	return len(m.globals) - 1
}

// Data adds an active data segment.
func (m *Module) Data(offset int, content string) {
	m.data = append(m.data, Cat(0, 0x41, SLEB128(int64(offset)), 0x0b, Name(content)))
}

// PassiveData adds a data segment for memory.init.
func (m *Module) PassiveData(content string) {
	m.data, m.hasPassiveData = append(m.data, Cat(1, Name(content))), true
}

// Start makes a function the start function.
func (m *Module) Start(f int) { m.start = ULEB128(uint64(f)) }

// Bytes returns the module.
func (m *Module) Bytes() []byte {
	out := []byte(Preamble)
	add := func(id int, items [][]byte) {
		if len(items) > 0 {
			out = append(out, Section(id, Vec(items...))...)
		}
	}
	add(1, m.types)
	add(2, m.imports)
	add(3, m.funcs)
	add(4, m.tables)
	add(5, m.memory)
	add(6, m.globals)
	add(7, m.exports)
	if m.start != nil {
		out = append(out, Section(8, m.start)...)
	}
	if m.hasPassiveData {
		out = append(out, Section(12, ULEB128(uint64(len(m.data))))...)
	}
	add(10, m.bodies)
	add(11, m.data)
	if m.names != nil {
		out = append(out, Section(0, Name("name"), Section(1, Vec(m.names...)))...)
	}
	return out
}

// NameFunc adds a function to the name section. Call it in the order of the indices.
func (m *Module) NameFunc(f int, name string) {
	m.names = append(m.names, Cat(ULEB128(uint64(f)), Name(name)))
}

// Const encodes an i32.const instruction.
func Const(n int) []byte { return Cat(0x41, SLEB128(int64(n))) }

// Const64 encodes an i64.const instruction.
func Const64(n int64) []byte { return Cat(0x42, SLEB128(n)) }

// Call encodes a call instruction.
func Call(f int) []byte { return Cat(0x10, ULEB128(uint64(f))) }

// Loop is a loop without a result around body.
func Loop(body ...any) []byte { return Cat(0x03, 0x40, Cat(body...), 0x0b) }

// Br encodes a br instruction.
func Br(label int) []byte { return Cat(0x0c, ULEB128(uint64(label))) }

// Answer returns an http-wasm handler that responds with text. At about 200 bytes, it compiles almost instantly.
func Answer(text string) []byte {
	var m Module
	write := m.Import("http_handler", "write_body", "iii:")
	m.Memory(1, 0)
	m.Data(0, text)
	m.Export("handle_request", 0, m.Func(":I", 0, Const(1), Const(0), Const(len(text)), Call(write), Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// SleepingHandler returns an http-wasm handler that sleeps for d in poll_oneoff, using no CPU, and then responds with text.
func SleepingHandler(d time.Duration, text string) *Module {
	const drop, monotonic, at = 0x1a, "\x01", 512
	var m Module
	write := m.Import("http_handler", "write_body", "iii:")
	poll := m.Import("wasi_snapshot_preview1", "poll_oneoff", "iiii:i")
	m.Memory(1, 0)
	// One subscription at address 0: userdata (8 bytes), type (0 = clock), clock ID at 16 and timeout at 24.
	m.Data(16, monotonic)
	m.Data(24, string(binary.LittleEndian.AppendUint64(nil, uint64(d))))
	m.Data(at, text)
	m.Export("handle_request", 0, m.Func(":I", 0,
		Const(0), Const(100), Const(1), Const(200), Call(poll), drop,
		Const(1), Const(at), Const(len(text)), Call(write), Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return &m
}

// ChunkedHandler returns an http-wasm handler that writes n chunks of 64 KiB and sleeps after each.
func ChunkedHandler(n int, pause time.Duration) []byte {
	const drop, get, tee, sub, branchIf, monotonic, at = 0x1a, 0x20, 0x22, 0x6b, 0x0d, "\x01", 512
	var m Module
	write := m.Import("http_handler", "write_body", "iii:")
	poll := m.Import("wasi_snapshot_preview1", "poll_oneoff", "iiii:i")
	m.Memory(2, 0)
	m.Data(16, monotonic)
	m.Data(24, string(binary.LittleEndian.AppendUint64(nil, uint64(pause))))
	m.Export("handle_request", 0, m.Func(":I", 1,
		Const(n), 0x21, 0,
		Loop(
			Const(1), Const(at), Const(64<<10), Call(write),
			Const(0), Const(100), Const(1), Const(200), Call(poll), drop,
			get, 0, Const(1), sub, tee, 0, branchIf, 0),
		Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// DrainingHandler returns an http-wasm handler that reads the request body in pieces of up to 64 KiB, sleeps after each
// piece that is not the last, and then responds with "ok".
func DrainingHandler(pause time.Duration) []byte {
	const drop, shiftRight, wrap, ifThen, ret, end, monotonic, at = 0x1a, 0x88, 0xa7, 0x04, 0x0f, 0x0b, "\x01", 512
	var m Module
	read := m.Import("http_handler", "read_body", "iii:I")
	write := m.Import("http_handler", "write_body", "iii:")
	poll := m.Import("wasi_snapshot_preview1", "poll_oneoff", "iiii:i")
	m.Memory(2, 0)
	m.Data(16, monotonic) // the subscription, as in SleepingHandler
	m.Data(24, string(binary.LittleEndian.AppendUint64(nil, uint64(pause))))
	m.Data(at, "ok")
	var sleep []byte
	if pause > 0 {
		sleep = Cat(Const(0), Const(100), Const(1), Const(200), Call(poll), drop)
	}
	m.Export("handle_request", 0, m.Func(":I", 0, Loop(
		Const(0), Const(1<<16), Const(1<<16), Call(read), Const64(32), shiftRight, wrap, // the upper half is the EOF flag
		ifThen, 0x40, Const(1), Const(at), Const(2), Call(write), Const64(0), ret, end,
		sleep, Br(0)), Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// Trap returns an http-wasm handler that traps on every request.
func Trap() []byte {
	const unreachable = 0x00
	var m Module
	m.Import("http_handler", "write_body", "iii:")
	m.Memory(1, 0)
	m.Export("handle_request", 0, m.Func(":I", 0, unreachable, Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// Environ returns an http-wasm handler that responds with its WASI environment, as NUL-terminated entries.
func Environ() []byte {
	const drop, load, sizes, pointers, buf = 0x1a, 0x28, 0, 64, 4096
	var m Module
	write := m.Import("http_handler", "write_body", "iii:")
	size := m.Import("wasi_snapshot_preview1", "environ_sizes_get", "ii:i")
	get := m.Import("wasi_snapshot_preview1", "environ_get", "ii:i")
	m.Memory(1, 0)
	m.Export("handle_request", 0, m.Func(":I", 0,
		Const(sizes), Const(sizes+4), Call(size), drop, Const(pointers), Const(buf), Call(get), drop,
		Const(1), Const(buf), Const(sizes+4), load, 2, 0, Call(write), Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}
