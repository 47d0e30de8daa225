package component

import (
	"encoding/binary"
	"fmt"

	"github.com/perigee-edge/perigee/internal/wasm/wasmbin"
)

// reader reads b[pos:end]. It reports errors by calling panicInvalid, whose panic Link recovers.
type reader struct {
	b        []byte
	pos, end int
}

func panicInvalid(at int, rule, format string, args ...any) {
	panic(&wasmbin.Error{Rule: rule, Offset: at, Detail: fmt.Sprintf(format, args...)})
}

func (r *reader) byte() byte {
	if r.pos >= r.end {
		panicInvalid(r.pos, "truncated", "unexpected end of input: expected one more byte")
	}
	r.pos++
	return r.b[r.pos-1]
}

func (r *reader) u32() uint32 {
	v, n := binary.Uvarint(r.b[r.pos:min(r.end, r.pos+5)])
	if n <= 0 || v > 1<<32-1 {
		panicInvalid(r.pos, "leb128", "expected an unsigned integer of 32 bits")
	}
	r.pos += n
	return uint32(v)
}

// readCount reads a vector length and checks it against the remaining input, since each item takes at least one byte.
func (r *reader) readCount() int {
	n := r.u32()
	if int64(n) > int64(r.end-r.pos) {
		panicInvalid(r.pos, "count", "%d items are declared, but only %d bytes remain", n, r.end-r.pos)
	}
	return int(n)
}

func (r *reader) bytes(n int) []byte {
	if n > r.end-r.pos {
		panicInvalid(r.pos, "truncated", "expected %d bytes, but only %d remain", n, r.end-r.pos)
	}
	r.pos += n
	return r.b[r.pos-n : r.pos]
}

func (r *reader) name() string { return string(r.bytes(r.readCount())) }

// subReader returns a reader of the next n bytes, which are skipped.
func (r *reader) subReader(n int) reader {
	r.bytes(n)
	return reader{b: r.b, pos: r.pos - n, end: r.pos}
}

// encoder is an output buffer for the WebAssembly binary format.
type encoder []byte

func (e *encoder) u32(v uint32) { *e = binary.AppendUvarint(*e, uint64(v)) }

func (e *encoder) name(s string) {
	e.u32(uint32(len(s)))
	*e = append(*e, s...)
}

// itemVector is a counted list of items.
type itemVector struct {
	count uint32
	items encoder
}

// appendItem adds an item that is made of parts.
func (v *itemVector) appendItem(parts ...[]byte) {
	v.count++
	for _, p := range parts {
		v.items = append(v.items, p...)
	}
}

// beginItem starts a new item and returns the encoder to write it to.
func (v *itemVector) beginItem() *encoder {
	v.count++
	return &v.items
}

// appendSection appends a section, unless it has no items.
func (e *encoder) appendSection(id byte, v itemVector) {
	if v.count == 0 {
		return
	}
	var count encoder
	count.u32(v.count)
	*e = append(*e, id)
	e.u32(uint32(len(count) + len(v.items)))
	*e = append(append(*e, count...), v.items...)
}

// appendIntegerSection appends a section that holds one integer, unless n is nil.
func (e *encoder) appendIntegerSection(id byte, n *uint32) {
	if n != nil {
		content := binary.AppendUvarint(nil, uint64(*n))
		*e = append(append(*e, id, byte(len(content))), content...)
	}
}
