package intl

import (
	"slices"
	"strings"
)

// relativeTimeFormat implements Intl.RelativeTimeFormat.
type relativeTimeFormat struct {
	number   *numberFormat
	style    string
	useWords bool // "yesterday" instead of "1 day ago"
}

func newRelativeFormat(l *locale, o *optionReader) *relativeTimeFormat {
	f := &relativeTimeFormat{
		style:    o.resolveEnumOption("style", "long", displayWidths...),
		useWords: o.resolveEnumOption("numeric", "always", "always", "auto") == "auto",
	}
	system := l.resolveNumberingSystem(o).name
	o.addResolved("numberingSystem", system)
	f.number = newNumberFormat(l, &optionReader{values: map[string]string{"numberingSystem": system}})
	return f
}

func (f *relativeTimeFormat) format(d decimal, unit string) (formatParts, error) {
	if d.nonFiniteKind != "" {
		return nil, rangeError("Intl.RelativeTimeFormat requires a finite number")
	}
	singular := strings.TrimSuffix(unit, "s")
	if !slices.Contains([]string{"year", "quarter", "month", "week", "day", "hour", "minute", "second"}, singular) {
		return nil, rangeError("Invalid unit argument for format() '%.80s'", unit)
	}
	l, path := f.number.locale, "field/"+cldrKeyForWidth(singular, f.style)
	// Like ICU, treat a value that is within half a percent of an integer as that integer.
	if offset, fraction := d.round(-2, 1, "halfExpand").integerAndFraction(1, 0); f.useWords && fraction == "" {
		if d.negative && offset != "0" {
			offset = "-" + offset
		}
		if word := l.Get(path, offset); word != "" {
			return singlePart(literalPartType, word), nil
		}
	}
	direction := "/future"
	if d.negative {
		direction = "/past"
	}
	n := f.number.layout(d, false)
	for i := range n.digits {
		n.digits[i].Unit = singular
	}
	return substituteParts(l.pluralForm(path+direction, n.pluralCategory), literalPartType, n.digits), nil
}

// cldrKeyForWidth returns CLDR's key for the long, short or narrow form of an entry.
func cldrKeyForWidth(key, width string) string { return strings.TrimSuffix(key+"-"+width, "-long") }
