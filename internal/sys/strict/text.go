package strict

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
)

// NormalizeEncoding strips a byte order mark and converts UTF-16 to UTF-8. Windows editors write such files, which TOML, PEM and
// JSON parsers reject. Input without a byte order mark is returned unchanged.
func NormalizeEncoding(b []byte) []byte {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, []byte("\xef\xbb\xbf")):
		return b[3:]
	case bytes.HasPrefix(b, []byte("\xff\xfe")):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte("\xfe\xff")):
		order = binary.BigEndian
	default:
		return b
	}
	units := make([]uint16, 0, len(b)/2)
	for b = b[2:]; len(b) >= 2; b = b[2:] {
		units = append(units, order.Uint16(b))
	}
	return []byte(string(utf16.Decode(units)))
}
