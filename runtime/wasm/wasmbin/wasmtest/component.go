package wasmtest

import (
	"slices"
	"strings"
)

// HandlerInterface is the interface that a component exports to handle HTTP requests.
const HandlerInterface = "wasi:http/incoming-handler@0.2.0"

// ImportMemory adds a memory import.
func (m *Module) ImportMemory(module, name string) {
	m.imports = append(m.imports, Cat(Name(module), Name(name), 2, 0, 1))
}

// Component wraps m in a component as toolchains do. m must import "memory" from "env" and export "handle". uses lists
// its interface imports, such as {"wasi:http/types@0.2.0", "[method]fields.get"}. A second module in the component
// provides the memory and the allocator.
func Component(m *Module, uses ...[2]string) []byte { return wrapComponent(m, false, uses) }

// builtins is the interface in uses whose function names are the encodings of built-in functions.
const builtins = "builtins"

// wrapComponent implements Component. If async is set, m is a WASI 0.3 handler that also exports "callback".
func wrapComponent(m *Module, async bool, uses [][2]string) []byte {
	var memory Module
	memory.Memory(4, 0)
	next := memory.Global(64 << 10)
	memory.Export("cabi_realloc", 0, memory.Func("iiii:i", 0, // bump allocator with 8-byte alignment
		0x23, next, 0x23, next, 0x20, 3, 0x6a, Const(7), 0x6a, Const(-8), 0x71, 0x24, next))
	const withAsync, withCallback = "\x06", "\x07"
	const utf8, withMemory, withRealloc = "\x00", "\x03\x00", "\x04\x00"

	var ifaces []string
	for _, u := range uses {
		if !slices.Contains(ifaces, u[0]) {
			ifaces = append(ifaces, u[0])
		}
	}
	out := Cat("\x00asm\x0d\x00\x01\x00",
		Section(1, memory.Bytes()), Section(1, m.Bytes()),
		Section(2, Vec(Cat(0, 0, 0))), // core instance 0: the memory
		Section(6, Vec(Cat(0, 2, 1, 0, Name("memory")), Cat(0, 0, 1, 0, Name("cabi_realloc")))),
		Section(7, Vec(Cat(0x42, 0)))) // placeholder type for all interfaces
	var imports, given [][]byte
	for _, iface := range ifaces {
		imports = append(imports, Cat(0, Name(iface), 5, 0))
	}
	if imports != nil {
		out = Cat(out, Section(10, Vec(imports...)))
	}
	functions := make([][][]byte, len(ifaces))
	types, funcs := 1, 0
	for i, u := range uses {
		from := slices.Index(ifaces, u[0])
		if resource, drops := strings.CutPrefix(u[1], "[resource-drop]"); drops {
			out = Cat(out, Section(6, Vec(Cat(3, 0, from, Name(resource)))), Section(8, Vec(Cat(3, types))))
			types++
		} else if u[0] == builtins {
			out = Cat(out, Section(8, Vec(Cat(u[1]))))
		} else {
			options := Cat(3, utf8, withMemory, withRealloc)
			name, lowersAsync := strings.CutPrefix(u[1], "[async]")
			if lowersAsync {
				options = Cat(3, withAsync, withMemory, withRealloc)
			}
			out = Cat(out, Section(6, Vec(Cat(1, 0, from, Name(name)))), Section(8, Vec(Cat(1, 0, funcs, options))))
			funcs++
		}
		functions[from] = append(functions[from], Cat(Name(u[1]), 0, i+1))
	}
	instances := [][]byte{Cat(1, Vec(Cat(Name("memory"), 2, 0)))}
	given = append(given, Cat(Name("env"), 0x12, 1))
	for i, list := range functions {
		instances = append(instances, Cat(1, Vec(list...)))
		given = append(given, Cat(Name(ifaces[i]), 0x12, i+2))
	}
	instances = append(instances, Cat(0, 1, Vec(given...)))
	out = Cat(out, Section(2, Vec(instances...)), Section(6, Vec(Cat(0, 0, 1, len(instances), Name("handle")))))

	export, options := HandlerInterface, Cat(1, withMemory)
	if async {
		out = Cat(out, Section(6, Vec(Cat(0, 0, 1, len(instances), Name("callback")))))
		export, options = "wasi:http/handler@0.3.0", Cat(3, withMemory, withAsync, withCallback, len(uses)+2)
	}
	return Cat(out,
		Section(8, Vec(Cat(0, 0, len(uses)+1, options, 0))),
		Section(5, Vec(Cat(1, Vec(Cat(0, Name("handle"), 1, funcs))))),
		Section(11, Vec(Cat(0, Name(export), 5, len(ifaces), 0))))
}

// ImportingComponent returns a component that imports functions without parameters and does nothing.
func ImportingComponent(iface string, names ...string) []byte {
	var m Module
	var uses [][2]string
	for _, name := range names {
		m.Import(iface, name, ":")
		uses = append(uses, [2]string{iface, name})
	}
	m.ImportMemory("env", "memory")
	m.Export("handle", 0, m.Func("ii:", 0))
	return Component(&m, uses...)
}

// AnswerComponent returns a component that responds to every request with text. Texts of equal length produce identical
// code.
func AnswerComponent(text string) []byte {
	const types, streams, load, result, at = "wasi:http/types@0.2.4", "wasi:io/streams@0.2.0", 0x28, 256, 1024
	uses := [][2]string{
		{types, "[constructor]fields"}, {types, "[constructor]outgoing-response"}, {types, "[method]outgoing-response.body"},
		{types, "[static]response-outparam.set"}, {types, "[method]outgoing-body.write"}, {types, "[static]outgoing-body.finish"},
		{streams, "[method]output-stream.blocking-write-and-flush"}, {streams, "[resource-drop]output-stream"},
	}
	var m Module
	var f []int
	for i, sig := range []string{":i", "i:i", "ii:", "iiiiIiiii:", "ii:", "iiii:", "iiii:", "i:"} {
		f = append(f, m.Import(uses[i][0], uses[i][1], sig))
	}
	m.ImportMemory("env", "memory")
	m.Data(at, text)
	returned := Cat(Const(result+4), load, 2, 0) // loads the handle returned by the previous call
	const response, body, stream = 2, 3, 4
	m.Export("handle", 0, m.Func("ii:", 3,
		Call(f[0]), Call(f[1]), 0x21, response,
		0x20, response, Const(result), Call(f[2]), returned, 0x21, body,
		0x20, 1, Const(0), 0x20, response, Const(0), Const64(0), Const(0), Const(0), Const(0), Const(0), Call(f[3]),
		0x20, body, Const(result), Call(f[4]), returned, 0x21, stream,
		0x20, stream, Const(at), Const(len(text)), Const(result), Call(f[6]), 0x20, stream, Call(f[7]),
		0x20, body, Const(0), Const(0), Const(result), Call(f[5])))
	return Component(&m, uses...)
}
