// Package sfv parses and serializes the subset of Structured Field Values (RFC 9651) that the gateway needs:
// dictionaries of tokens, strings, numbers and booleans. It is independent of any particular header. Parsing is
// left to httpsfv. The writer is our own, because it runs for every response and must not allocate.
package sfv

import (
	"strconv"
	"strings"
	"time"
)

// AppendKey appends a dictionary key and "=" to b, preceded by a comma if b is not empty.
func AppendKey(b []byte, key string) []byte {
	if len(b) > 0 {
		b = append(b, ", "...)
	}
	return append(append(b, key...), '=')
}

// AppendItem writes s as a token if it is one, else as a string. Characters that a string can't
// hold become "?".
func AppendItem(b []byte, s string) []byte {
	if isToken(s) {
		return append(b, s...)
	}
	return AppendString(b, s)
}

// AppendString writes s as a quoted string. Characters that a string cannot contain become question marks.
func AppendString(b []byte, s string) []byte {
	b = append(b, '"')
	for i := range len(s) {
		switch c := s[i]; {
		case c < 0x20 || c > 0x7e:
			b = append(b, '?')
		case c == '"' || c == '\\':
			b = append(b, '\\', c)
		default:
			b = append(b, c)
		}
	}
	return append(b, '"')
}

// AppendMillis writes d as a decimal of milliseconds with one digit after the point.
func AppendMillis(b []byte, d time.Duration) []byte {
	tenths := int64((d + 50*time.Microsecond) / (100 * time.Microsecond))
	b = strconv.AppendInt(b, tenths/10, 10)
	return append(b, '.', byte('0'+tenths%10))
}

// isToken reports whether s is a token (RFC 9651, section 3.3.4): those start with a letter or '*'.
func isToken(s string) bool {
	if s == "" || (!isAlpha(s[0]) && s[0] != '*') {
		return false
	}
	for i := range len(s) {
		if !isTokenChar(s[i]) {
			return false
		}
	}
	return true
}

func isAlpha(c byte) bool { return c|0x20 >= 'a' && c|0x20 <= 'z' }
func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isTokenChar(c byte) bool {
	return isAlpha(c) || isDigit(c) || strings.IndexByte("!#$%&'*+-.^_`|~:/", c) >= 0
}
