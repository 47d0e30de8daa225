package component

import (
	"bytes"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// FunctionNames yields the names that the core modules give to their functions, with the indices in Module.
func (l *Linked) FunctionNames(yield func(uint32, string) bool) {
	for _, m := range l.modules {
		imported := uint32(len(m.imports[wasmbin.Func]))
		for index, name := range wasmbin.FunctionNames(m.binary) {
			isDefined := index >= imported && index-imported < uint32(len(m.funcTypeIndices))
			if isDefined && !yield(m.firstOutputIndex[wasmbin.Func]+index-imported, name) {
				return
			}
		}
	}
}

// isNameSection reports whether a custom section of a core module holds the names of its functions.
func isNameSection(r wasmbin.Reader) bool {
	return bytes.HasPrefix(r.Data[r.Pos:r.End], []byte("\x04"+wasmbin.NameSection))
}
