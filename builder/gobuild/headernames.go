package gobuild

import (
	"bytes"
	"net/textproto"
	"regexp"
	"strconv"
)

var (
	// headerIndexPattern captures the literal or the identifier in an index expression, and the sign of an assignment.
	headerIndexPattern = regexp.MustCompile(`[Hh]eaders\[(?:["\x60]([\w-]+)["\x60]|(?:\w+\.)?(\w+))\](\s*=[^=])?`)
	namedStringPattern = regexp.MustCompile(`(\w+)(?: +string)? *:?= *["\x60]([\w-]+)["\x60]`)
)

// headerSpellings finds the header names that a Lambda handler looks up, because a Go map cannot ignore case. It leaves out
// the names whose canonical form is in the source too, since other code may depend on that form.
func headerSpellings(source []byte) map[string]string {
	values := map[string]string{}
	for _, match := range namedStringPattern.FindAllSubmatch(source, -1) {
		values[string(match[1])] = string(match[2])
	}

	spellings := map[string]string{}
	for _, match := range headerIndexPattern.FindAllSubmatch(source, -1) {
		name, isAssignment := string(match[1])+values[string(match[2])], match[3] != nil
		canonical := textproto.CanonicalMIMEHeaderKey(name)
		if name != canonical && !isAssignment && !bytes.Contains(source, []byte(strconv.Quote(canonical))) {
			spellings[canonical] = name
		}
	}
	return spellings
}
