package component

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// withCanonSection returns a component that ends with the given sections. The first of its new types has the index 1.
func withCanonSection(types, canon []byte) []byte {
	return wasmtest.Cat(wasmtest.WASI3Script(), wasmtest.Section(7, types), wasmtest.Section(8, canon))
}

func TestBuiltinsAreImportedUnderNamesThatIncludeTheirOperands(t *testing.T) {
	for _, tt := range []struct{ typ, builtin, want string }{
		{"\x66\x00", "\x0e\x01", "stream.new/0"},
		{"\x66\x01\x7d", "\x0e\x01", "stream.new/1"},
		{"\x65\x01\x75", "\x15\x01", "future.new/8"},
		{"\x66\x01\x73", "\x0e\x01", "stream.new"}, // the stream carries strings
		{"\x65\x01\x00", "\x15\x01", "future.new"}, // the future carries a defined type
		{"\x66\x00", "\x0f\x01\x01\x06", "[async]stream.read"},
		{"\x66\x00", "\x0a\x7f\x01", "context.get/1"},
	} {
		var last string
		_, err := Link(withCanonSection(wasmtest.Cat(1, tt.typ), wasmtest.Cat(1, tt.builtin)), func(_, name string) bool {
			last = name
			return true
		})
		if err != nil || last != tt.want {
			t.Errorf("%q, %v; want %q", last, err, tt.want)
		}
	}
}

func TestInterfacesOfWASI3KeepTheirVersion(t *testing.T) {
	for version, want := range map[string]string{"0.2.6": "", "0.3.0": "@0.3", "0.3.1": "@0.3", finalCandidate: "@0.3"} {
		got := Imports(wasmtest.ImportingComponent("wasi:cli/exit@"+version, "exit"))
		if !slices.Equal(got, []string{"wasi:cli/exit" + want + "#exit"}) {
			t.Errorf("%s: imports %q", version, got)
		}
	}
}

// FuzzBuiltins links arbitrary types and canonical definitions within a valid component.
func FuzzBuiltins(f *testing.F) {
	for opcode := range byte(0x28) {
		f.Add([]byte("\x02\x66\x01\x7d\x65\x00"), []byte{1, opcode, 1, 0}[:2+min(2, len(builtins[opcode].immediates))])
	}
	f.Fuzz(func(t *testing.T, types, canon []byte) { linkAny(t, withCanonSection(types, canon)) })
}
