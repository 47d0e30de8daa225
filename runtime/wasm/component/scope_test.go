package component

import (
	"testing"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

func TestIncompatibleVersionsOfAnInterfaceStayApart(t *testing.T) {
	for name, want := range map[string]string{
		"wasi:keyvalue/store@0.2.0-draft":  "wasi:keyvalue/store@0.2.0-draft",
		"wasi:keyvalue/store@0.2.0-draft2": "wasi:keyvalue/store",
		"spin:sqlite/sqlite@3.1.0":         "spin:sqlite/sqlite@3",
		"spin:sqlite/sqlite@4.0.0":         "spin:sqlite/sqlite@4",
		"fermyon:spin/sqlite@2.0.0":        "fermyon:spin/sqlite@2",
		"fermyon:spin/sqlite":              "fermyon:spin/sqlite",
	} {
		if got := stripVersion(&wasmbin.Reader{}, name); got != want {
			t.Errorf("%s is linked to %s, want %s", name, got, want)
		}
	}
}

// Nodes have compiled code for components that import the rest of the first draft, so those must link as before.
func TestOnlyListKeysKeepsTheVersionOfTheFirstDraft(t *testing.T) {
	for name, want := range map[string]string{"open": "wasi:keyvalue/store", "[method]bucket.list-keys": draftStoreInterface} {
		if got := providingInterface(draftStoreInterface, name); got != want {
			t.Errorf("%s is linked to %s, want %s", name, got, want)
		}
	}
}
