package component

import (
	"encoding/binary"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// itemVector is a counted list of items.
type itemVector struct {
	count uint32
	items wasmbin.Encoder
}

// appendItem adds an item that is made of parts.
func (v *itemVector) appendItem(parts ...[]byte) {
	v.count++
	for _, p := range parts {
		v.items = append(v.items, p...)
	}
}

// beginItem starts a new item and returns the encoder to write it to.
func (v *itemVector) beginItem() *wasmbin.Encoder {
	v.count++
	return &v.items
}

// appendSection appends a section, unless it has no items.
func appendSection(e *wasmbin.Encoder, id byte, v itemVector) {
	if v.count == 0 {
		return
	}
	var count wasmbin.Encoder
	count.U32(v.count)
	*e = append(*e, id)
	e.U32(uint32(len(count) + len(v.items)))
	*e = append(append(*e, count...), v.items...)
}

// appendIntegerSection appends a section that holds one integer, unless n is nil.
func appendIntegerSection(e *wasmbin.Encoder, id byte, n *uint32) {
	if n != nil {
		content := binary.AppendUvarint(nil, uint64(*n))
		*e = append(append(*e, id, byte(len(content))), content...)
	}
}
