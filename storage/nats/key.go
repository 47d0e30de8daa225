package nats

import (
	"strings"
)

// Each key maps to a subject. Every "/" starts a new token, so the keys under a path can be found without scanning the
// others. A byte that subjects do not allow is escaped as "=" and two hex digits, and an empty segment is written as
// "=".

const hexDigits = "0123456789ABCDEF"

func isSubjectSafe(c byte) bool {
	return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9') || c == '-' || c == '_'
}

// keyToSubject encodes a key as a subject.
func keyToSubject(key string) string {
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
		case isSubjectSafe(c):
			b.WriteByte(c)
		default:
			b.Write([]byte{'=', hexDigits[c>>4], hexDigits[c&15]})
		}
		empty = false
	}
	if empty {
		b.WriteByte('=')
	}
	return b.String()
}

// subjectToKey is the inverse of keyToSubject.
func subjectToKey(subject string) string {
	b := make([]byte, 0, len(subject))
	for i := 0; i < len(subject); i++ {
		switch c := subject[i]; {
		case c == '.':
			b = append(b, '/')
		case c == '=' && i+2 < len(subject) && subject[i+1] != '.':
			b = append(b, byte(strings.IndexByte(hexDigits, subject[i+1])<<4|strings.IndexByte(hexDigits, subject[i+2])))
			i += 2
		case c != '=':
			b = append(b, c)
		}
	}
	return string(b)
}

// subject returns a key's full subject in the bucket's stream.
func (b *Bucket) subject(key string) string { return b.id + "." + keyToSubject(key) }

// matchAllSubjects is the only filter for which the server does not count the matching messages.
const matchAllSubjects = ">"

// subjectFilter returns a filter that matches all keys with a prefix. It also matches the other keys under the prefix's
// last "/". All subjects start with stream.
func subjectFilter(stream, prefix string) string {
	if at := strings.LastIndexByte(prefix, '/'); at >= 0 {
		return stream + keyToSubject(prefix[:at]) + ".>"
	}
	return matchAllSubjects
}
