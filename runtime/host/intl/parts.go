package intl

import (
	"slices"
	"strings"
	"unicode"
)

// formatPart is an element of the result of a formatToParts method.
type formatPart struct {
	Type   string `json:"type"`
	Value  string `json:"value"`
	Unit   string `json:"unit,omitempty"`   // set on the number in a relative time
	Source string `json:"source,omitempty"` // in a formatted range, the end that the part belongs to
}

type formatParts []formatPart

const literalPartType = "literal"

func singlePart(kind, value string) formatParts { return formatParts{{Type: kind, Value: value}} }

// splitPadding returns text as a part of the given type, with surrounding spaces and direction marks as literals.
func splitPadding(kind, text string) formatParts {
	rest := strings.TrimLeftFunc(text, isPadding)
	core := strings.TrimRightFunc(rest, isPadding)
	all := formatParts{{Type: literalPartType, Value: text[:len(text)-len(rest)]}, {Type: kind, Value: core}, {Type: literalPartType, Value: rest[len(core):]}}
	return slices.DeleteFunc(all, func(p formatPart) bool { return p.Value == "" })
}

func isPadding(r rune) bool { return unicode.In(r, unicode.Zs, unicode.Bidi_Control) }

// substituteParts replaces the placeholders {0} to {9} in a CLDR pattern. The pattern's own text gets the given type.
func substituteParts(pattern, kind string, args ...formatParts) (out formatParts) {
	for {
		text, rest, found := strings.Cut(pattern, "{")
		out = append(out, splitPadding(kind, text)...)
		if !found {
			return out
		}
		out = append(out, args[rest[0]-'0']...)
		pattern = rest[len("0}"):]
	}
}

// substituteText replaces the placeholders {0} to {9} in a CLDR pattern with plain strings.
func substituteText(pattern string, args ...string) string {
	list := make([]formatParts, len(args))
	for i, arg := range args {
		list[i] = singlePart(literalPartType, arg)
	}
	return substituteParts(pattern, literalPartType, list...).String()
}

// withSource records which end of a range the parts belong to, unless their Source is already set.
func (ps formatParts) withSource(source string) formatParts {
	for i := range ps {
		if ps[i].Source == "" {
			ps[i].Source = source
		}
	}
	return ps
}

// mergeLiterals joins adjacent literals and drops empty ones.
func (ps formatParts) mergeLiterals() formatParts {
	out := make(formatParts, 0, len(ps))
	for _, p := range ps {
		if last := len(out) - 1; p.Type == literalPartType && last >= 0 && out[last].Type == literalPartType && out[last].Source == p.Source {
			out[last].Value += p.Value
		} else if p.Type != literalPartType || p.Value != "" {
			out = append(out, p)
		}
	}
	return out
}

func (ps formatParts) String() string {
	var b strings.Builder
	for _, p := range ps {
		b.WriteString(p.Value)
	}
	return b.String()
}
