package digest

import (
	"bytes"
	"encoding/hex"
)

// AppendChecksumLine returns a copy of b followed by a checksum line.
func AppendChecksumLine(b []byte) []byte {
	sum := Sum(b)
	return append(append(bytes.Clone(b), '\n'), hex.EncodeToString(sum[:])+"\n"...)
}

// CutChecksumLine removes the checksum line and reports whether it matches. Files from older releases have no such line and are
// accepted unchanged.
func CutChecksumLine(b []byte) (content []byte, whole bool) {
	const line = 2*32 + 2 // hex digest and two newlines
	if at := len(b) - line; at >= 0 && b[at] == '\n' && b[len(b)-1] == '\n' {
		sum := Sum(b[:at])
		if got, err := hex.DecodeString(string(b[at+1 : len(b)-1])); err == nil {
			return b[:at], bytes.Equal(got, sum[:])
		}
	}
	return b, true
}
