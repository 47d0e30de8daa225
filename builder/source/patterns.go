package source

import (
	"bytes"
	"encoding/json"
	"regexp"
)

// The engine compiles a regular expression when it first matches, so each request would compile those that it uses.
// The bundler lists the literals in a script, and js/runtime/rehearsal.ts compiles them before the snapshot. The search
// is approximate: a missed literal is compiled on first use, and other text that looks like one is never used.

// regExpLiteral matches a regular expression literal at the start of a text, and captures its source and flags.
var regExpLiteral = regexp.MustCompile(`^/((?:[^\\/\[\n]|\\.|\[(?:[^\\\]\n]|\\.)*\])+)/([dgims]*)[\s.,;)\]}]`)

// These limit the memory and the start time that the compiled expressions take.
const (
	maxListedPatterns     = 2000
	maxListedPatternBytes = 500
)

// patternList returns the declaration of perigeePatterns for a script that esbuild has printed.
func patternList(script []byte) []byte {
	list, seen := [][2]string{}, map[[2]string]bool{}
	for at := 0; len(list) < maxListedPatterns; at++ {
		i := bytes.IndexByte(script[at:], '/')
		if i < 0 {
			break
		}
		at += i
		if !precedesExpression(script[:at]) {
			continue
		}
		m := regExpLiteral.FindSubmatch(script[at:min(len(script), at+maxListedPatternBytes)])
		if m == nil || m[1][0] == '*' { // a comment
			continue
		}
		if p := [2]string{string(m[1]), string(m[2])}; !seen[p] {
			list, seen[p] = append(list, p), true
		}
		at += len(m[1]) + 1
	}
	text, _ := json.Marshal(list) // strings always encode
	return append(append([]byte("\nfunction perigeePatterns() { return "), text...), "; }\n"...)
}

// precedesExpression reports whether a slash after this text would begin a literal instead of being a division.
func precedesExpression(text []byte) bool {
	text = bytes.TrimRight(text, " \n")
	return (len(text) > 0 && bytes.IndexByte([]byte("(=,:[!&|?>;{"), text[len(text)-1]) >= 0) || bytes.HasSuffix(text, []byte("return"))
}
