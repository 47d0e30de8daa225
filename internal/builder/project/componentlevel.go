package project

import (
	"strings"

	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/wasm/component"
)

// componentLevel returns the feature level that nodes need to link a component, or 0 if any will do.
func componentLevel(wasm []byte) uint32 {
	for _, name := range component.Imports(wasm) {
		iface, _, _ := strings.Cut(name, "#")
		isWASI3 := iface == component.BuiltinModule || strings.HasSuffix(iface, component.WASI3Suffix)
		isSpin := strings.HasPrefix(iface, "spin:") || strings.HasPrefix(iface, "fermyon:")
		if isWASI3 || isSpin || name == "wasi:keyvalue/store@0.2.0-draft#[method]bucket.list-keys" {
			return uint32(feature.WASI3)
		}
	}
	return 0
}
