package wasmbin

import "iter"

// NameSection is the custom section in which toolchains record the names of functions.
const NameSection = "name"

const functionNamesSubsection = 1

// FunctionNames yields the indices and names in a core module's name section. Engines do not validate that section, so
// a malformed one only ends the sequence, and an index need not belong to a function.
func FunctionNames(module []byte) iter.Seq2[uint32, string] {
	return func(yield func(uint32, string) bool) {
		defer func() {
			switch e := recover().(type) {
			case nil, *Error:
			default:
				panic(e)
			}
		}()

		r := findFunctionNames(module)
		for range r.Count() {
			if !yield(r.U32(), r.RawName()) {
				return
			}
		}
	}
}

// findFunctionNames returns the subsection with the names of functions. Without one, it fails at the end of the input.
func findFunctionNames(module []byte) Reader {
	r := Reader{Data: module, Pos: 8, End: len(module)}
	for {
		id, section := r.Byte(), r.Sub(r.U32())
		if id != SectionCustom || section.RawName() != NameSection {
			continue
		}
		for {
			if id, subsection := section.Byte(), section.Sub(section.U32()); id == functionNamesSubsection {
				return subsection
			}
		}
	}
}

// OriginalFuncIndex returns the index that a defined function had before Rewrite added its two imports.
func OriginalFuncIndex(rewritten uint32) uint32 { return rewritten - 2 }
