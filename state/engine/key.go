package engine

import (
	"strings"
)

// A key is a subject: each "/" begins a token, so that keys below one can be found without looking at others. What
// subjects can't have is written as "=" and two digits, and an empty part as "=".

const digits = "0123456789ABCDEF"

func plain(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_'
}

// subjectOf returns the subject of a key.
func subjectOf(key string) string {
	var b strings.Builder
	b.Grow(len(key) + 8)
	empty := true
	for i := range len(key) {
		switch c := key[i]; {
		case c == '/':
			if empty {
				b.WriteByte('=')
			}
			b.WriteByte('.')
			empty = true
			continue
		case plain(c):
			b.WriteByte(c)
		default:
			b.Write([]byte{'=', digits[c>>4], digits[c&15]})
		}
		empty = false
	}
	if empty {
		b.WriteByte('=')
	}
	return b.String()
}

// keyOf returns the key of a subject that subjectOf made.
func keyOf(subject string) string {
	b := make([]byte, 0, len(subject))
	for i := 0; i < len(subject); i++ {
		switch c := subject[i]; {
		case c == '.':
			b = append(b, '/')
		case c == '=' && i+2 < len(subject) && subject[i+1] != '.':
			b = append(b, byte(strings.IndexByte(digits, subject[i+1])<<4|strings.IndexByte(digits, subject[i+2])))
			i += 2
		case c != '=':
			b = append(b, c)
		}
	}
	return string(b)
}

// subject returns that of a key in the bucket's stream.
func (b *Bucket) subject(key string) string { return b.id + "." + subjectOf(key) }

// anySubject is the one filter for which the server does not count what fits.
const anySubject = ">"

// filterOf returns a filter that lets all keys with a prefix through, and others below the same "/". All subjects
// begin with stream.
func filterOf(stream, prefix string) string {
	if at := strings.LastIndexByte(prefix, '/'); at >= 0 {
		return stream + subjectOf(prefix[:at]) + ".>"
	}
	return anySubject
}
