// Package textforms gives tests a text in the forms in which people save it.
package textforms

import (
	"encoding/binary"
	"strings"
	"unicode/utf16"
)

// Of returns a text with LF line ends in each encoding that editors and shells write, with LF and with CRLF.
func Of(text string) map[string][]byte {
	forms := map[string][]byte{}
	for ends, text := range map[string]string{"LF": text, "CRLF": strings.ReplaceAll(text, "\n", "\r\n")} {
		forms["UTF-8, "+ends] = []byte(text)
		forms["UTF-8 with a byte order mark, "+ends] = []byte("\ufeff" + text)
		forms["UTF-16LE, "+ends] = encodeUTF16(binary.LittleEndian, text)
		forms["UTF-16BE, "+ends] = encodeUTF16(binary.BigEndian, text)
	}
	return forms
}

func encodeUTF16(order binary.AppendByteOrder, text string) (b []byte) {
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		b = order.AppendUint16(b, unit)
	}
	return b
}
