// Package truncate limits the length of text for messages, logs and headers.
package truncate

import "strings"

// Bytes returns at most the first n bytes of s. It may split a character.
func Bytes(s string, n int) string { return s[:min(len(s), n)] }

// UTF8 is like Bytes, but drops a split character and any other invalid bytes.
func UTF8(s string, n int) string { return strings.ToValidUTF8(Bytes(s, n), "") }

// WithEllipsis returns s if it has at most n bytes. Otherwise, it adds an ellipsis to the result of UTF8.
func WithEllipsis(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return UTF8(s, n) + "…"
}
