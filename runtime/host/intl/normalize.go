package intl

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// normalizeStreamSafe reports false if package norm has inserted U+034F, as it does after 30 combining marks in a row.
func normalizeStreamSafe(form norm.Form, text string) (string, bool) {
	normalized := form.String(text)
	return normalized, strings.Count(normalized, norm.GraphemeJoiner) == strings.Count(text, norm.GraphemeJoiner)
}

// normalizeLongRuns normalizes a text with any number of combining marks in a row.
func normalizeLongRuns(form norm.Form, text string) string {
	var out strings.Builder
	for text != "" {
		_, end := utf8.DecodeRuneInString(text)
		for end < len(text) && !form.PropertiesString(text[end:]).BoundaryBefore() {
			_, size := utf8.DecodeRuneInString(text[end:])
			end += size
		}

		normalized, ok := normalizeStreamSafe(form, text[:end])
		if !ok {
			normalized = normalizeRun(form, text[:end])
		}
		out.WriteString(normalized)
		text = text[end:]
	}
	return out.String()
}

// classedRune is a character with its canonical combining class, which is 0 for a starter.
type classedRune struct {
	r     rune
	class uint8
}

// normalizeRun follows the definition in UAX #15: decompose, order the marks, and compose.
func normalizeRun(form norm.Form, text string) string {
	decomposition := norm.NFD
	if form == norm.NFKC || form == norm.NFKD {
		decomposition = norm.NFKD
	}
	var runes []classedRune
	for _, r := range text {
		for _, part := range decomposition.String(string(r)) {
			runes = append(runes, classedRune{part, norm.NFD.PropertiesString(string(part)).CCC()})
		}
	}

	for start, end := 0, 0; end <= len(runes); end++ {
		if end == len(runes) || runes[end].class == 0 {
			slices.SortStableFunc(runes[start:end], func(a, b classedRune) int { return cmp.Compare(a.class, b.class) })
			start = end + 1
		}
	}

	var out []rune
	starter, lastClass := -1, uint8(0)
	for _, c := range runes {
		reachesStarter := starter >= 0 && (starter == len(out)-1 || lastClass < c.class)
		if form != decomposition && reachesStarter {
			if pair := []rune(norm.NFC.String(string([]rune{out[starter], c.r}))); len(pair) == 1 {
				out[starter] = pair[0]
				continue
			}
		}
		if c.class == 0 {
			starter = len(out)
		}
		out, lastClass = append(out, c.r), c.class
	}
	return string(out)
}
