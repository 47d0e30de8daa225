package intl

import (
	"slices"
	"strings"
	"unicode"
)

// part is an element of the result of a formatToParts method.
type part struct {
	Type   string `json:"type"`
	Value  string `json:"value"`
	Unit   string `json:"unit,omitempty"`   // set on the number in a relative time
	Source string `json:"source,omitempty"` // set in ranges
}

type parts []part

const literal = "literal"

func single(kind, value string) parts { return parts{{Type: kind, Value: value}} }

// padded returns text as a part of the given type, with surrounding spaces and direction marks as literals.
func padded(kind, text string) parts {
	rest := strings.TrimLeftFunc(text, isPadding)
	core := strings.TrimRightFunc(rest, isPadding)
	all := parts{{Type: literal, Value: text[:len(text)-len(rest)]}, {Type: kind, Value: core}, {Type: literal, Value: rest[len(core):]}}
	return slices.DeleteFunc(all, func(p part) bool { return p.Value == "" })
}

func isPadding(r rune) bool { return unicode.In(r, unicode.Zs, unicode.Bidi_Control) }

// substitute replaces the placeholders {0} to {9} in a CLDR pattern. The pattern's own text gets the given type.
func substitute(pattern, kind string, args ...parts) (out parts) {
	for {
		text, rest, found := strings.Cut(pattern, "{")
		out = append(out, padded(kind, text)...)
		if !found {
			return out
		}
		out = append(out, args[rest[0]-'0']...)
		pattern = rest[len("0}"):]
	}
}

// substituteText is substitute for plain strings.
func substituteText(pattern string, args ...string) string {
	list := make([]parts, len(args))
	for i, arg := range args {
		list[i] = single(literal, arg)
	}
	return substitute(pattern, literal, list...).String()
}

// from sets the source of the parts that have none yet.
func (ps parts) from(source string) parts {
	for i := range ps {
		if ps[i].Source == "" {
			ps[i].Source = source
		}
	}
	return ps
}

// merged joins adjacent literals and drops empty ones.
func (ps parts) merged() parts {
	out := make(parts, 0, len(ps))
	for _, p := range ps {
		if last := len(out) - 1; p.Type == literal && last >= 0 && out[last].Type == literal && out[last].Source == p.Source {
			out[last].Value += p.Value
		} else if p.Type != literal || p.Value != "" {
			out = append(out, p)
		}
	}
	return out
}

func (ps parts) String() string {
	var b strings.Builder
	for _, p := range ps {
		b.WriteString(p.Value)
	}
	return b.String()
}
