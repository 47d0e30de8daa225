// Package snapshot combines a language engine and a program into a standard component for any wasi:http host. Like
// Wizer, it initializes the engine and writes the resulting memory and globals back into its core module. It runs on
// the developer's machine and uses wazero's interpreter, to avoid compiling code that runs only once.
//
// The program is initialized with an empty environment, and any values that it reads then are frozen in the component.
package snapshot

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
	"github.com/tetratelabs/wazero/sys"
)

const (
	engineArguments        = "-i /app/portable-init.js --strip-path-prefix /app/ /app/source.js" // the paths must match package runtime
	wasmPageBytes          = 64 << 10
	minDataSegmentGapBytes = 64 // shorter runs of zeros are cheaper than starting a new data segment
)

// Take builds the component. program contains source.js and its imports. Startup output is written to out.
func Take(ctx context.Context, engine []byte, program fs.FS, out io.Writer) (component []byte, err error) {
	defer func() {
		if r := recover(); r != nil { // the parser panics on truncated or unsupported input
			err = fmt.Errorf("parse the engine component: %v", r)
		}
	}()
	outer := splitSections(engine)
	at := 0 // the largest core module is the engine itself
	for i, s := range outer {
		if s.id == 1 && (outer[at].id != 1 || len(s.body) > len(outer[at].body)) {
			at = i
		}
	}
	m := readModule(outer[at].body)
	memory, globals, err := m.runStartup(ctx, program, out)
	if err != nil {
		return nil, err
	}
	outer[at].body = m.encodeWithState(memory, globals)
	return joinSections(engine[:8], outer), nil
}

type section struct {
	id   byte
	body []byte
}

func splitSections(b []byte) (out []section) {
	for r := (wasmReader{b[8:]}); len(r.b) > 0; {
		id := r.byte()
		out = append(out, section{id, r.bytes(r.readUvarint())})
	}
	return out
}

func joinSections(head []byte, list []section) []byte {
	out := slices.Clone(head)
	for _, s := range list {
		out = binary.AppendUvarint(append(out, s.id), uint64(len(s.body)))
		out = append(out, s.body...)
	}
	return out
}

type wasmReader struct{ b []byte }

func (r *wasmReader) byte() byte { return r.bytes(1)[0] }

func (r *wasmReader) bytes(n int) []byte {
	out := r.b[:n]
	r.b = r.b[n:]
	return out
}

func (r *wasmReader) readUvarint() int {
	n, size := binary.Uvarint(r.b)
	r.bytes(size)
	return int(n)
}

// WebAssembly section IDs.
const (
	secCustom, secImport, secMemory, secGlobal, secExport, secCode, secData, secDataCount = 0, 2, 5, 6, 7, 10, 11, 12
)

// Kinds of imports and exports.
const externFunc, externGlobal = 0, 3

// coreModule is the engine's core module.
type coreModule struct {
	preamble            []byte
	sections            []section
	globals             []globalDef
	importedFuncs       int // number of imported functions
	importedGlobals     int // number of imported globals
	initializeFuncIndex int // index of _initialize, which must not run again
}

type globalDef struct {
	valueType byte
	mutable   bool
	initExpr  []byte // initializer expression, including the end opcode
}

func readModule(b []byte) *coreModule {
	m := &coreModule{preamble: b[:8], sections: splitSections(b), initializeFuncIndex: -1}
	for _, s := range m.sections {
		r := wasmReader{s.body}
		switch s.id {
		case secImport:
			m.countImports(&r)
		case secGlobal:
			for range r.readUvarint() {
				m.globals = append(m.globals, r.readGlobal())
			}
		case secExport:
			for range r.readUvarint() {
				name := string(r.bytes(r.readUvarint()))
				if kind, i := r.byte(), r.readUvarint(); kind == externFunc && name == "_initialize" {
					m.initializeFuncIndex = i
				}
			}
		}
	}
	return m
}

// countImports reads the import section. Imports precede a module's own functions and globals in their index spaces.
func (m *coreModule) countImports(r *wasmReader) {
	for range r.readUvarint() {
		r.bytes(r.readUvarint()) // module
		r.bytes(r.readUvarint()) // name
		switch r.byte() {
		case externFunc:
			r.readUvarint() // type index
			m.importedFuncs++
		case externGlobal:
			r.bytes(2) // value type and mutability
			m.importedGlobals++
		default:
			panic("imported memories and tables are not supported")
		}
	}
}

// readGlobal reads a global whose initializer is a single instruction.
func (r *wasmReader) readGlobal() globalDef {
	g := globalDef{valueType: r.byte(), mutable: r.byte() == 1}

	from := r.b
	switch r.byte() {
	case 0x41, 0x42, 0x23, 0xd2: // i32.const, i64.const, global.get and ref.func have a LEB128 operand
		for r.byte() >= 0x80 {
		}
	case 0x43: // f32.const
		r.bytes(4)
	case 0x44: // f64.const
		r.bytes(8)
	default:
		panic("a global's initializer uses an unknown instruction")
	}
	r.byte() // end

	g.initExpr = from[:len(from)-len(r.b)]
	return g
}

// runStartup runs the engine until it has read the program, and returns its memory and the values of its globals.
func (m *coreModule) runStartup(ctx context.Context, program fs.FS, out io.Writer) ([]byte, []uint64, error) {
	rt := wazero.NewRuntimeWithConfig(ctx, wazero.NewRuntimeConfigInterpreter())
	defer rt.Close(ctx)
	compiled, err := rt.CompileModule(ctx, m.withExportedGlobals())
	if err != nil {
		return nil, nil, err
	}
	if _, err := wasi_snapshot_preview1.Instantiate(ctx, rt); err != nil {
		return nil, nil, err
	}
	if err := instantiateHostStubs(ctx, rt, compiled.ImportedFunctions()); err != nil {
		return nil, nil, err
	}
	config := wazero.NewModuleConfig().WithName("").WithStartFunctions().WithStdout(out).WithStderr(out).WithStdin(strings.NewReader(engineArguments)).
		WithEnv("IMPORT_CNT", "1").WithEnv("IMPORT0_NAME", "call").WithEnv("IMPORT0_ARGCNT", "3"). // the engine's list of imports
		WithSysWalltime().WithSysNanotime().WithFSConfig(wazero.NewFSConfig().WithFSMount(program, "/app"))
	i, err := rt.InstantiateModule(ctx, compiled, config)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range []string{"_initialize", "wizer-initialize"} {
		if _, err := i.ExportedFunction(name).Call(ctx); errors.As(err, new(*sys.ExitError)) {
			return nil, nil, errors.New("the program did not start")
		} else if err != nil {
			return nil, nil, fmt.Errorf("start the program: %w", err)
		}
	}
	memory, _ := i.Memory().Read(0, i.Memory().Size())
	values := make([]uint64, len(m.globals))
	for n, g := range m.globals {
		if g.mutable {
			values[n] = i.ExportedGlobal(globalExportName(n)).Get()
		}
	}
	return slices.Clone(memory), values, nil
}

func globalExportName(i int) string { return fmt.Sprint("snapshot:", i) }

// withExportedGlobals returns the module with its mutable globals exported, to read them.
func (m *coreModule) withExportedGlobals() []byte {
	list := slices.Clone(m.sections)
	for i, s := range list {
		if s.id != secExport {
			continue
		}
		r := wasmReader{s.body}
		n := r.readUvarint()
		items := slices.Clone(r.b)
		for at, g := range m.globals {
			if g.mutable {
				name := globalExportName(at)
				items = append(append(binary.AppendUvarint(items, uint64(len(name))), name...), 3)
				items = binary.AppendUvarint(items, uint64(m.importedGlobals+at))
				n++
			}
		}
		list[i].body = append(binary.AppendUvarint(nil, uint64(n)), items...)
	}
	return joinSections(m.preamble, list)
}

// instantiateHostStubs provides the engine's imports other than WASI preview 1. During startup, only the clock and
// random number functions may be called.
func instantiateHostStubs(ctx context.Context, rt wazero.Runtime, functions []api.FunctionDefinition) error {
	hosts := map[string]wazero.HostModuleBuilder{}
	for _, f := range functions {
		from, name, _ := f.Import()
		if from == wasi_snapshot_preview1.ModuleName {
			continue
		}
		if hosts[from] == nil {
			hosts[from] = rt.NewHostModuleBuilder(from)
		}
		hosts[from].NewFunctionBuilder().WithGoFunction(api.GoFunc(func(_ context.Context, stack []uint64) {
			if name != "now" && !strings.HasPrefix(name, "get-random-u64") {
				panic(fmt.Errorf("%s of %s cannot be called during startup", name, from))
			}
			stack[0] = uint64(time.Now().UnixNano())
		}), f.ParamTypes(), f.ResultTypes()).Export(name)
	}
	for _, h := range hosts {
		if _, err := h.Instantiate(ctx); err != nil {
			return err
		}
	}
	return nil
}

// encodeWithState encodes the module with the given initial memory and global values.
func (m *coreModule) encodeWithState(memory []byte, values []uint64) []byte {
	segments, n := encodeDataSegments(memory)
	var list []section
	for _, s := range m.sections {
		r := wasmReader{s.body}
		switch s.id {
		case secCustom:
			continue // drop debug names
		case secMemory:
			r.readUvarint()
			flags := r.byte()
			r.readUvarint()
			s.body = append(binary.AppendUvarint([]byte{1, flags}, uint64(len(memory)/wasmPageBytes)), r.b...)
		case secGlobal:
			s.body = m.encodeGlobals(values)
		case secCode:
			s.body = stubFunction(r, m.initializeFuncIndex-m.importedFuncs)
		case secData:
			s.body = append(binary.AppendUvarint(nil, uint64(n)), segments...)
		case secDataCount:
			s.body = binary.AppendUvarint(nil, uint64(n))
		}
		list = append(list, s)
	}
	return joinSections(m.preamble, list)
}

func (m *coreModule) encodeGlobals(values []uint64) []byte {
	b := binary.AppendUvarint(nil, uint64(len(m.globals)))
	for i, g := range m.globals {
		if !g.mutable {
			b = append(append(b, g.valueType, 0), g.initExpr...)
			continue
		}
		b = append(b, g.valueType, 1)
		switch v := values[i]; g.valueType {
		case api.ValueTypeI32:
			b = appendSLEB128(append(b, 0x41), int64(int32(v)))
		case api.ValueTypeI64:
			b = appendSLEB128(append(b, 0x42), int64(v))
		case api.ValueTypeF32:
			b = binary.LittleEndian.AppendUint32(append(b, 0x43), uint32(v))
		case api.ValueTypeF64:
			b = binary.LittleEndian.AppendUint64(append(b, 0x44), v)
		}
		b = append(b, 0x0b)
	}
	return b
}

// stubFunction returns the code section with the body of one function replaced by a no-op.
func stubFunction(r wasmReader, index int) []byte {
	n := r.readUvarint()
	b := binary.AppendUvarint(nil, uint64(n))
	for i := range n {
		body := r.bytes(r.readUvarint())
		if i == index {
			body = []byte{0, 0x0b}
		}
		b = append(binary.AppendUvarint(b, uint64(len(body))), body...)
	}
	return b
}

// encodeDataSegments encodes memory as data segments and returns them with their count.
func encodeDataSegments(memory []byte) (b []byte, n int) {
	for i := 0; i < len(memory); {
		if memory[i] == 0 {
			i++
			continue
		}
		end := i
		for at := i; at < len(memory) && at-end < minDataSegmentGapBytes; at++ {
			if memory[at] != 0 {
				end = at + 1
			}
		}
		b = append(appendSLEB128(append(b, 0, 0x41), int64(int32(i))), 0x0b)
		b = append(binary.AppendUvarint(b, uint64(end-i)), memory[i:end]...)
		n++
		i = end
	}
	return b, n
}

// appendSLEB128 appends v in signed LEB128 encoding.
func appendSLEB128(b []byte, v int64) []byte {
	for {
		c := byte(v & 0x7f)
		v >>= 7
		signExtension := int64(0) // the remaining bits that a decoder infers if c is the last byte
		if c&0x40 != 0 {
			signExtension = -1
		}
		if v == signExtension {
			return append(b, c)
		}
		b = append(b, c|0x80)
	}
}
