package wasmbin

import (
	"fmt"
	"unicode/utf8"
)

// Reader reads Data[Pos:End]. It panics with an *Error if the input is invalid, so that callers need not check every read.
// Check and component.Link recover the panic.
type Reader struct {
	Data     []byte
	Pos, End int
}

func (r *Reader) fail(at int, rule, format string, args ...any) {
	panic(&Error{Rule: rule, Offset: at, Detail: fmt.Sprintf(format, args...)})
}

func (r *Reader) remaining() int { return r.End - r.Pos }

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if r.Pos >= r.End {
		r.fail(r.Pos, "truncated", "unexpected end of input: expected one more byte")
	}
	c := r.Data[r.Pos]
	r.Pos++
	return c
}

// Bytes returns the next n bytes without copying them.
func (r *Reader) Bytes(n uint32) []byte {
	if int64(n) > int64(r.remaining()) {
		r.fail(r.Pos, "truncated", "expected %d bytes, but only %d remain", n, r.remaining())
	}
	s := r.Data[r.Pos : r.Pos+int(n)]
	r.Pos += int(n)
	return s
}

func (r *Reader) skip(n uint32) { r.Bytes(n) }

// U32 reads an unsigned LEB128 of at most 32 bits.
func (r *Reader) U32() uint32 {
	at := r.Pos
	if at < r.End && r.Data[at] < 0x80 { // nearly all are one byte
		r.Pos++
		return uint32(r.Data[at])
	}
	var v uint32
	for shift := 0; ; shift += 7 {
		c := r.Byte()
		if shift == 28 && c > 0x0f {
			r.fail(at, "leb128", "an unsigned integer does not fit 32 bits")
		}
		v |= uint32(c&0x7f) << shift
		if c < 0x80 {
			return v
		}
	}
}

// readSignedLEB reads a signed LEB128 of the given width: 32, 33 or 64.
func (r *Reader) readSignedLEB(bits int) int64 {
	at := r.Pos
	var v int64
	for shift := 0; ; shift += 7 {
		c := r.Byte()
		if rest := bits - shift; rest < 7 {
			// The last byte: the bits beyond the width must all equal the sign.
			high := int8(c<<1) >> rest
			if c >= 0x80 || (high != 0 && high != -1) {
				r.fail(at, "leb128", "a signed integer does not fit %d bits", bits)
			}
		}
		v |= int64(c&0x7f) << shift
		if c < 0x80 {
			if shift+7 < 64 && c&0x40 != 0 {
				v |= -1 << (shift + 7)
			}
			return v
		}
	}
}

// readCount reads a vector length and checks it against l and the remaining input, given a minimum item size.
func (r *Reader) readCount(l structuralLimit, size int) uint32 {
	at := r.Pos
	n := r.U32()
	if int64(n)*int64(size) > int64(r.remaining()) {
		r.fail(at, "count", "%d %s are declared, but only %d bytes remain", n, l.countedItems, r.remaining())
	}
	r.checkLimit(at, l, uint64(n))
	return n
}

// checkLimit fails if n exceeds l.
func (r *Reader) checkLimit(at int, l structuralLimit, n uint64) {
	if n > l.max {
		r.fail(at, l.rule, "the module has %d %s; at most %d are accepted, since %s", n, l.countedItems, l.max, l.reason)
	}
}

func (r *Reader) readName() string {
	at := r.Pos
	n := r.U32()
	if int64(n) > int64(r.remaining()) {
		r.fail(at, "truncated", "name declares %d bytes, but only %d remain", n, r.remaining())
	}
	r.checkLimit(at, maxNameBytes, uint64(n))
	s := r.Bytes(n)
	if !utf8.Valid(s) {
		r.fail(at, "utf8", "a name is not UTF-8")
	}
	return string(s)
}

// Count reads a vector length and checks it against the remaining input, since each item takes at least one byte.
func (r *Reader) Count() int {
	n := r.U32()
	if int64(n) > int64(r.remaining()) {
		r.fail(r.Pos, "count", "%d items are declared, but only %d bytes remain", n, r.remaining())
	}
	return int(n)
}

// RawName reads a string with its length. It accepts any bytes and any length.
func (r *Reader) RawName() string { return string(r.Bytes(uint32(r.Count()))) }

// Sub returns a reader of the next n bytes, which are skipped.
func (r *Reader) Sub(n uint32) Reader {
	r.skip(n)
	return Reader{Data: r.Data, Pos: r.Pos - int(n), End: r.Pos}
}
