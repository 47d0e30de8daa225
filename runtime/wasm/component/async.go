package component

import (
	"bytes"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Names with which a linked module imports the asynchronous ABI and WASI 0.3.
const (
	BuiltinModule = "canon"   // the import module of the built-in functions
	AsyncPrefix   = "[async]" // marks a function that returns a status instead of blocking
	WASI3Suffix   = "@0.3"    // distinguishes an interface from its namesake in WASI 0.2
)

// finalCandidate is the release candidate that has the types of WASI 0.3.0. Earlier candidates have other layouts.
const finalCandidate = "0.3.0-rc-2026-03-15"

// isWASI3 reports whether an import or export belongs to WASI 0.3. It rejects incompatible release candidates.
func isWASI3(at int, name string) bool {
	iface, version, _ := strings.Cut(name, "@")
	if !strings.HasPrefix(iface, "wasi:") || !strings.HasPrefix(version, "0.3.") {
		return false
	}
	if strings.Contains(version, "-") && version != finalCandidate {
		panicInvalid(at, "wasi-0.3", "the component uses %s, an unsupported draft: update its SDK to one for WASI 0.3.0", name)
	}
	return true
}

// immediate is an operand in the definition of a built-in function.
type immediate int

const (
	immIndex   immediate = iota // a type or memory, which the host does not need
	immByte                     // a core type, or a flag that permits blocking or cancellation, which the host never uses
	immOptions                  // canonical options
	immSlot                     // a slot of the task's context, which becomes a part of the name
	immElement                  // a stream or future type, whose element size becomes a part of the name
)

const taskReturn = "task.return"

// builtins describes the built-in functions of the asynchronous ABI, by opcode.
var builtins = map[byte]struct {
	name       string
	immediates []immediate
}{
	0x05: {"task.cancel", nil},
	0x06: {"subtask.cancel", []immediate{immByte}},
	0x09: {taskReturn, []immediate{immByte, immIndex, immOptions}},
	0x0a: {"context.get", []immediate{immByte, immSlot}},
	0x0b: {"context.set", []immediate{immByte, immSlot}},
	0x0c: {"thread.yield", []immediate{immByte}},
	0x0d: {"subtask.drop", nil},
	0x0e: {"stream.new", []immediate{immElement}},
	0x0f: {"stream.read", []immediate{immIndex, immOptions}},
	0x10: {"stream.write", []immediate{immIndex, immOptions}},
	0x11: {"stream.cancel-read", []immediate{immIndex, immByte}},
	0x12: {"stream.cancel-write", []immediate{immIndex, immByte}},
	0x13: {"stream.drop-readable", []immediate{immIndex}},
	0x14: {"stream.drop-writable", []immediate{immIndex}},
	0x15: {"future.new", []immediate{immElement}},
	0x16: {"future.read", []immediate{immIndex, immOptions}},
	0x17: {"future.write", []immediate{immIndex, immOptions}},
	0x18: {"future.cancel-read", []immediate{immIndex, immByte}},
	0x19: {"future.cancel-write", []immediate{immIndex, immByte}},
	0x1a: {"future.drop-readable", []immediate{immIndex}},
	0x1b: {"future.drop-writable", []immediate{immIndex}},
	0x1c: {"error-context.new", []immediate{immOptions}},
	0x1d: {"error-context.debug-message", []immediate{immOptions}},
	0x1e: {"error-context.drop", nil},
	0x1f: {"waitable-set.new", nil},
	0x20: {"waitable-set.wait", []immediate{immByte, immIndex}},
	0x21: {"waitable-set.poll", []immediate{immByte, immIndex}},
	0x22: {"waitable-set.drop", nil},
	0x23: {"waitable.join", nil},
	0x24: {"backpressure.inc", nil},
	0x25: {"backpressure.dec", nil},
}

// readBuiltin turns the definition of a built-in function into an import.
func (s *componentScope) readBuiltin(r *wasmbin.Reader, opcode byte) *hostFunc {
	builtin, ok := builtins[opcode]
	if !ok {
		panicInvalid(r.Pos, "async", "the component uses the built-in function 0x%02x, which WASI 0.3.0 does not have: build it without threads", opcode)
	}

	h := &hostFunc{iface: BuiltinModule, name: builtin.name}
	for _, kind := range builtin.immediates {
		switch kind {
		case immIndex:
			r.U32()
		case immByte:
			r.Byte()
		case immOptions:
			h.applyOptions(s.readCanonOptions(r))
		case immSlot:
			h.name = NumberedBuiltin(h.name, int(r.U32()))
		case immElement:
			if size, ok := s.readElementSize(r); ok {
				h.name = NumberedBuiltin(h.name, size)
			}
		}
	}

	s.linker.usesBuiltins = true
	h.unimplemented = !s.linker.hostProvides(h.iface, h.name)
	h.replacedByTrap = h.unimplemented
	return h
}

// NumberedBuiltin returns the import name of a built-in function for one context slot or element size.
func NumberedBuiltin(name string, n int) string { return name + "/" + strconv.Itoa(n) }

func (h *hostFunc) applyOptions(o canonOptions) {
	h.realloc = o.realloc
	if o.async {
		h.name = AsyncPrefix + h.name
	}
}

// numberSizes has the sizes in bytes of s8, u8, s16, u16, s32, u32, s64, u64, f32 and f64.
var numberSizes = map[byte]int{0x7e: 1, 0x7d: 1, 0x7c: 2, 0x7b: 2, 0x7a: 4, 0x79: 4, 0x78: 8, 0x77: 8, 0x76: 4, 0x75: 8}

// readElementSize reads the index of a stream or future type. It returns a size if the elements are numbers or empty,
// because the canonical ABI lets a component send only those to itself.
func (s *componentScope) readElementSize(r *wasmbin.Reader) (size int, ok bool) {
	ref := readIndexAndLookUp(r, s.itemsBySort[sortType], "type").typ
	if ref == nil {
		return 0, false
	}

	element := s.parseType(ref).innerType
	if element == nil {
		return 0, true
	}
	size, ok = numberSizes[element.kind]
	return size, ok
}

// handlerReturnType is the core type of task.return for result<response, error-code>.
var handlerReturnType = []byte{0x60, 8, 0x7f, 0x7f, 0x7f, 0x7e, 0x7f, 0x7f, 0x7f, 0x7f, 0}

// returnsFromOtherExport reports whether h is the task.return of an export that the host never calls.
func (h *hostFunc) returnsFromOtherExport() bool {
	return h.iface == BuiltinModule && h.name == taskReturn && !bytes.Equal(h.typ, handlerReturnType)
}
