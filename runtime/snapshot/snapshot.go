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
	arguments = "--strip-path-prefix /app/ /app/source.js" // must match package runtime
	page      = 64 << 10
	gap       = 64 // shorter runs of zeros are cheaper than starting a new data segment
)

// Take builds the component. program contains source.js and its imports. Startup output is written to out.
func Take(ctx context.Context, engine []byte, program fs.FS, out io.Writer) (component []byte, err error) {
	defer func() {
		if r := recover(); r != nil { // the parser panics on truncated or unsupported input
			err = fmt.Errorf("the engine can't be read: %v", r)
		}
	}()
	outer := split(engine)
	at := 0 // the largest core module is the engine itself
	for i, s := range outer {
		if s.id == 1 && (outer[at].id != 1 || len(s.body) > len(outer[at].body)) {
			at = i
		}
	}
	m := readModule(outer[at].body)
	memory, globals, err := m.start(ctx, program, out)
	if err != nil {
		return nil, err
	}
	outer[at].body = m.withState(memory, globals)
	return join(engine[:8], outer), nil
}

type section struct {
	id   byte
	body []byte
}

func split(b []byte) (out []section) {
	for r := (reader{b[8:]}); len(r.b) > 0; {
		id := r.byte()
		out = append(out, section{id, r.bytes(r.number())})
	}
	return out
}

func join(head []byte, list []section) []byte {
	out := slices.Clone(head)
	for _, s := range list {
		out = binary.AppendUvarint(append(out, s.id), uint64(len(s.body)))
		out = append(out, s.body...)
	}
	return out
}

type reader struct{ b []byte }

func (r *reader) byte() byte { return r.bytes(1)[0] }

func (r *reader) bytes(n int) []byte {
	out := r.b[:n]
	r.b = r.b[n:]
	return out
}

func (r *reader) number() int {
	n, size := binary.Uvarint(r.b)
	r.bytes(size)
	return int(n)
}

// WebAssembly section IDs.
const (
	custom, imports, memories, globals, exports, code, data, dataCount = 0, 2, 5, 6, 7, 10, 11, 12
)

// module is the engine's core module.
type module struct {
	head            []byte
	sections        []section
	globals         []global
	functions       int // number of imported functions
	importedGlobals int // number of imported globals
	initialize      int // index of _initialize, which must not run again
}

type global struct {
	kind    byte
	mutable bool
	first   []byte // initializer expression, including the end opcode
}

func readModule(b []byte) *module {
	m := &module{head: b[:8], sections: split(b), initialize: -1}
	for _, s := range m.sections {
		r := reader{s.body}
		switch s.id {
		case imports:
			for range r.number() {
				r.bytes(r.number())
				r.bytes(r.number())
				switch r.byte() {
				case 0:
					r.number()
					m.functions++
				case 3:
					r.bytes(2)
					m.importedGlobals++
				default:
					panic("imported memories and tables are not supported")
				}
			}
		case globals:
			for range r.number() {
				g := global{kind: r.byte(), mutable: r.byte() == 1}
				from := r.b
				switch r.byte() {
				case 0x41, 0x42, 0x23, 0xd2: // instructions with a LEB128 operand
					for r.byte() >= 0x80 {
					}
				case 0x43:
					r.bytes(4)
				case 0x44:
					r.bytes(8)
				default:
					panic("a global begins with an unknown instruction")
				}
				r.byte()
				g.first = from[:len(from)-len(r.b)]
				m.globals = append(m.globals, g)
			}
		case exports:
			for range r.number() {
				name := string(r.bytes(r.number()))
				if kind, i := r.byte(), r.number(); kind == 0 && name == "_initialize" {
					m.initialize = i
				}
			}
		}
	}
	return m
}

// start runs the engine until it has read the program, and returns its memory and the values of its globals.
func (m *module) start(ctx context.Context, program fs.FS, out io.Writer) ([]byte, []uint64, error) {
	rt := wazero.NewRuntimeWithConfig(ctx, wazero.NewRuntimeConfigInterpreter())
	defer rt.Close(ctx)
	compiled, err := rt.CompileModule(ctx, m.withExportedGlobals())
	if err != nil {
		return nil, nil, err
	}
	if _, err := wasi_snapshot_preview1.Instantiate(ctx, rt); err != nil {
		return nil, nil, err
	}
	if err := instantiateHosts(ctx, rt, compiled.ImportedFunctions()); err != nil {
		return nil, nil, err
	}
	config := wazero.NewModuleConfig().WithName("").WithStartFunctions().WithStdout(out).WithStderr(out).WithStdin(strings.NewReader(arguments)).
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
			values[n] = i.ExportedGlobal(globalName(n)).Get()
		}
	}
	return slices.Clone(memory), values, nil
}

func globalName(i int) string { return fmt.Sprint("snapshot:", i) }

// withExportedGlobals returns the module with its mutable globals exported, to read them.
func (m *module) withExportedGlobals() []byte {
	list := slices.Clone(m.sections)
	for i, s := range list {
		if s.id != exports {
			continue
		}
		r := reader{s.body}
		n := r.number()
		items := slices.Clone(r.b)
		for at, g := range m.globals {
			if g.mutable {
				name := globalName(at)
				items = append(append(binary.AppendUvarint(items, uint64(len(name))), name...), 3)
				items = binary.AppendUvarint(items, uint64(m.importedGlobals+at))
				n++
			}
		}
		list[i].body = append(binary.AppendUvarint(nil, uint64(n)), items...)
	}
	return join(m.head, list)
}

// instantiateHosts provides the engine's imports other than WASI preview 1. During startup, only the clock and random
// number functions may be called.
func instantiateHosts(ctx context.Context, rt wazero.Runtime, functions []api.FunctionDefinition) error {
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

// withState encodes the module with the given initial memory and global values.
func (m *module) withState(memory []byte, values []uint64) []byte {
	segments, n := dataSegments(memory)
	var list []section
	for _, s := range m.sections {
		r := reader{s.body}
		switch s.id {
		case custom:
			continue // drop debug names
		case memories:
			r.number()
			flags := r.byte()
			r.number()
			s.body = append(binary.AppendUvarint([]byte{1, flags}, uint64(len(memory)/page)), r.b...)
		case globals:
			s.body = m.globalsWith(values)
		case code:
			s.body = stubFunction(r, m.initialize-m.functions)
		case data:
			s.body = append(binary.AppendUvarint(nil, uint64(n)), segments...)
		case dataCount:
			s.body = binary.AppendUvarint(nil, uint64(n))
		}
		list = append(list, s)
	}
	return join(m.head, list)
}

func (m *module) globalsWith(values []uint64) []byte {
	b := binary.AppendUvarint(nil, uint64(len(m.globals)))
	for i, g := range m.globals {
		if !g.mutable {
			b = append(append(b, g.kind, 0), g.first...)
			continue
		}
		b = append(b, g.kind, 1)
		switch v := values[i]; g.kind {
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
func stubFunction(r reader, index int) []byte {
	n := r.number()
	b := binary.AppendUvarint(nil, uint64(n))
	for i := range n {
		body := r.bytes(r.number())
		if i == index {
			body = []byte{0, 0x0b}
		}
		b = append(binary.AppendUvarint(b, uint64(len(body))), body...)
	}
	return b
}

// dataSegments encodes memory as data segments and returns them with their count.
func dataSegments(memory []byte) (b []byte, n int) {
	for i := 0; i < len(memory); {
		if memory[i] == 0 {
			i++
			continue
		}
		end := i
		for at := i; at < len(memory) && at-end < gap; at++ {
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
		if v == 0 && c&0x40 == 0 || v == -1 && c&0x40 != 0 {
			return append(b, c)
		}
		b = append(b, c|0x80)
	}
}
