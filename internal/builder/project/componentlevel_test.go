package project

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/wasm/wasmbin/wasmtest"
)

func TestOnlyComponentsThatOldNodesCannotLinkNeedALevel(t *testing.T) {
	for name, tt := range map[string]struct {
		wasm []byte
		want feature.Feature
	}{
		"core module": {wasmtest.Answer("hello"), 0},
		"WASI 0.2":    {wasmtest.WASI2Script(), 0},
		"WASI 0.3":    {wasmtest.WASI3Script(), feature.WASI3},
		"Spin":        {wasmtest.ImportingComponent("fermyon:spin/variables@2.0.0", "get"), feature.WASI3},
		"draft":       {wasmtest.ImportingComponent("wasi:keyvalue/store@0.2.0-draft", "[method]bucket.list-keys"), feature.WASI3},
		"draft2":      {wasmtest.ImportingComponent("wasi:keyvalue/store@0.2.0-draft2", "[method]bucket.list-keys"), 0},
	} {
		if got := componentLevel(tt.wasm); got != uint32(tt.want) {
			t.Errorf("%s: level %d, want %d", name, got, tt.want)
		}
	}
}
