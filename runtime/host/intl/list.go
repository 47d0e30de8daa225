package intl

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// listFormat implements Intl.ListFormat.
type listFormat struct {
	locale   *locale
	cldrPath string
}

func newListFormat(l *locale, o *optionReader) *listFormat {
	kind := o.resolveEnumOption("type", "conjunction", "conjunction", "disjunction", "unit")
	key := map[string]string{"conjunction": "standard", "disjunction": "or", "unit": "unit"}[kind]
	return &listFormat{l, "list/" + cldrKeyForWidth(key, o.resolveEnumOption("style", "long", displayWidths...))}
}

func (f *listFormat) format(items []string) (out formatParts) {
	if len(items) == 0 {
		return nil
	}
	// Each pattern joins an item with the rest of the list, so any text after {1} belongs at the very end.
	var closing formatParts
	last := len(items) - 1
	for i, item := range items[:last] {
		var pattern string
		switch {
		case last == 1:
			pattern = f.lastItemPattern("2", items[last])
		case i == last-1:
			pattern = f.lastItemPattern("end", items[last])
		case i == 0:
			pattern = f.locale.Get(f.cldrPath, "start")
		default:
			pattern = f.locale.Get(f.cldrPath, "middle")
		}
		head, tail, _ := strings.Cut(pattern, "{1}")
		out = append(out, substituteParts(head, literalPartType, singlePart("element", item))...)
		closing = append(closing, formatPart{Type: literalPartType, Value: tail})
	}
	slices.Reverse(closing)
	return slices.Concat(out, singlePart("element", items[last]), closing)
}

var (
	spanishISoundPattern = lazyFullMatchRegexp(`(?s)i.*|hi|hi[^ae].*`)
	spanishOSoundPattern = lazyFullMatchRegexp(`(?s)(o|ho|8).*|11|11 .*`)
)

// lastItemPattern returns the pattern that adds the last item. In Spanish and Hebrew, the conjunction depends on how that
// item begins (UTS #35, part 2, "List Patterns").
func (f *listFormat) lastItemPattern(key, item string) string {
	pattern := f.locale.Get(f.cldrPath, key)
	start := strings.ToLower(item[:min(len(item), utf8.UTFMax)])
	first, _ := utf8.DecodeRuneInString(item)
	switch language := f.locale.tag.language; {
	case language == "es" && spanishISoundPattern().MatchString(start):
		return strings.Replace(pattern, " y ", " e ", 1)
	case language == "es" && spanishOSoundPattern().MatchString(start):
		return strings.Replace(pattern, " o ", " u ", 1)
	case language == "he" && item != "" && !unicode.Is(unicode.Hebrew, first):
		return strings.Replace(pattern, "\u05d5{1}", "\u05d5-{1}", 1)
	}
	return pattern
}
