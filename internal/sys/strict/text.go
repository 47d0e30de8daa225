package strict

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"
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

// describeStrayCharacter explains a syntax error at a character that only looks like TOML's own, or returns "". The library
// would name the character's first byte, such as 'Â'.
func describeStrayCharacter(text []byte, at *toml.DecodeError) string {
	line, column := at.Position()
	lines := bytes.Split(text, []byte("\n"))
	if line < 1 || line > len(lines) || column < 1 || column > len(lines[line-1]) {
		return ""
	}

	switch r, _ := utf8.DecodeRune(lines[line-1][column-1:]); {
	case r == '\u00a0':
		return "found a no-break space (U+00A0), which a Mac types for Option-Space: replace it with an ordinary space"
	case r > unicode.MaxASCII && unicode.IsSpace(r):
		return fmt.Sprintf("found the special space %U: replace it with an ordinary space", r)
	case r > unicode.MaxASCII && unicode.Is(unicode.Quotation_Mark, r):
		return fmt.Sprintf(`found the typographic quote %c: replace it with "`, r)
	}
	return ""
}
