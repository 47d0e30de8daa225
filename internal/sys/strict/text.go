package strict

import (
	"bytes"
	"fmt"
	"io"
	"unicode"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"
	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// textDecoder strips a byte order mark and converts UTF-16 to UTF-8. Windows programs write such files, which parsers reject.
// Input without a mark passes unchanged even if it is not UTF-8, so a parser can still refuse it or keep its bytes.
func textDecoder() transform.Transformer { return encoding.BOMOverride(transform.Nop) }

// NormalizeEncoding returns the text of a user's file as UTF-8, without a byte order mark. Do not use it for binary values.
func NormalizeEncoding(b []byte) []byte {
	text, _, _ := transform.Bytes(textDecoder(), b) // invalid UTF-16 becomes U+FFFD, so decoding cannot fail
	return text
}

// NewTextReader is NormalizeEncoding for a stream.
func NewTextReader(r io.Reader) io.Reader { return transform.NewReader(r, textDecoder()) }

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
