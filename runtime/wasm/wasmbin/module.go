// Package wasmbin parses WebAssembly core modules (version 2.0, with SIMD) without running, compiling or fully
// validating them. Check decides whether a module is safe to pass to a decoder and compiler that allocate memory
// according to declared sizes. Rewrite adds fuel metering and extracts the initial state, which the gateway installs
// itself.
//
// Check makes one pass, in time and memory linear in the module's size. It checks every count against the remaining
// bytes and the table in limits.go, decodes every instruction, verifies indices and block structure, and rejects
// proposals newer than 2.0 by name. Operand types are left to the compiler's validator, which runs in a child process
// where a crash is harmless.
//
// A module is bytes, "\0asm" 01 00 00 00, then sections: id(1) size(LEB128) content. Integers are
// LEB128 with no more bytes than their width needs. The package does no I/O and owns no goroutine.
package wasmbin

import "fmt"

// Format is the file type indicated by the first eight bytes.
type Format int

// The formats that Sniff recognizes.
const (
	Unknown        Format = iota // not WebAssembly
	Core                         // a core module, version 1 of the binary format
	Component                    // a component (layer 1)
	UnknownVersion               // WebAssembly with an unknown version or layer
)

// Sniff detects a file's format from its first eight bytes.
func Sniff(b []byte) Format {
	if len(b) < 8 || string(b[:4]) != "\x00asm" {
		return Unknown
	}
	switch [4]byte(b[4:8]) {
	case [4]byte{1, 0, 0, 0}:
		return Core
	case [4]byte{0x0d, 0, 1, 0}:
		return Component
	}
	return UnknownVersion
}

// ValueType is the type of a value, by its byte in the binary format.
type ValueType byte

// The value types of WebAssembly 2.0.
const (
	I32       ValueType = 0x7f
	I64       ValueType = 0x7e
	F32       ValueType = 0x7d
	F64       ValueType = 0x7c
	V128      ValueType = 0x7b
	FuncRef   ValueType = 0x70
	ExternRef ValueType = 0x6f
)

// String returns the type as the text format writes it.
func (v ValueType) String() string {
	switch v {
	case I32:
		return "i32"
	case I64:
		return "i64"
	case F32:
		return "f32"
	case F64:
		return "f64"
	case V128:
		return "v128"
	case FuncRef:
		return "funcref"
	case ExternRef:
		return "externref"
	}
	return fmt.Sprintf("type(0x%02x)", byte(v))
}

// FuncType is the signature of a function.
type FuncType struct{ Params, Results []ValueType }

// String returns the signature as "(i32, i32) -> (i64)".
func (t FuncType) String() string {
	return formatValueTypes(t.Params) + " -> " + formatValueTypes(t.Results)
}

func formatValueTypes(types []ValueType) string {
	s := "("
	for i, t := range types {
		if i > 0 {
			s += ", "
		}
		s += t.String()
	}
	return s + ")"
}

// Kind is the kind of an import or export.
type Kind byte

// The kinds of imports and exports.
const (
	Func Kind = iota
	Table
	Memory
	Global
)

// String returns the kind's keyword in the text format.
func (k Kind) String() string { return [...]string{"func", "table", "memory", "global"}[k&3] }

// Import is one import. Type is set for functions only.
type Import struct {
	Module, Name string
	Kind         Kind
	Type         FuncType
}

// Export is one export. Type is set for functions only.
type Export struct {
	Name string
	Kind Kind
	Type FuncType
}

// Limits is a size with an optional maximum: of a memory in pages of 64 KiB, of a table in entries.
type Limits struct {
	Min, Max uint32
	HasMax   bool
}

// Module describes a module that passed Check.
type Module struct {
	Imports []Import
	Exports []Export
	Memory  *Limits // imported or defined; nil if the module has no memory
	Tables  []Limits

	Functions, Globals, Elements, Data int // number of definitions; Functions excludes imports
	Code                               int // bytes of all function bodies
	LargestBody                        int // size of the largest function body in bytes
	Start                              bool
	GrowsTable, GrowsMemory            bool // the code contains table.grow or memory.grow, respectively
}

// Export returns the export of that name.
func (m *Module) Export(name string) (Export, bool) {
	for _, e := range m.Exports {
		if e.Name == name {
			return e, true
		}
	}
	return Export{}, false
}

// Check reads a core module and returns its description, or an *Error with the violated rule and its offset. It does
// not panic on any input.
func Check(b []byte) (m *Module, err error) { return checkModule(b, false) }

// CheckForLinking is like Check for a module that will be linked with others. It allows extended constant expressions.
func CheckForLinking(b []byte) (m *Module, err error) { return checkModule(b, true) }

func checkModule(b []byte, part bool) (m *Module, err error) {
	defer func() {
		switch e := recover().(type) {
		case nil:
		case *Error: // raised by reader.fail
			m, err = nil, e
		default:
			panic(e)
		}
	}()
	switch Sniff(b) {
	case Unknown:
		return nil, &Error{Rule: "not-wasm", Detail: "the file does not start with \"\\0asm\" and a version"}
	case Component:
		return nil, &Error{Rule: "component", Detail: "the file is a component, not a core module"}
	case UnknownVersion:
		return nil, &Error{
			Rule:   "version",
			Offset: 4,
			Detail: fmt.Sprintf("binary format % x is unknown; want version 1 (01 00 00 00)", b[4:8]),
		}
	}
	c := moduleChecker{Reader: Reader{Data: b, Pos: 8, End: len(b)}, willBeLinked: part}
	c.checkSections()
	return &c.out, nil
}
