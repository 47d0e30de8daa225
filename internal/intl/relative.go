package intl

import (
	"slices"
	"strings"
)

// relativeFormat implements Intl.RelativeTimeFormat.
type relativeFormat struct {
	number   *numberFormat
	style    string
	useWords bool // "yesterday" instead of "1 day ago"
}

func newRelativeFormat(l *locale, o *options) *relativeFormat {
	f := &relativeFormat{
		style:    o.reportOneOf("style", "long", widths...),
		useWords: o.reportOneOf("numeric", "always", "always", "auto") == "auto",
	}
	system := l.numbering(o).name
	o.report("numberingSystem", system)
	f.number = newNumberFormat(l, &options{values: map[string]string{"numberingSystem": system}})
	return f
}

func (f *relativeFormat) format(d decimal, unit string) (parts, error) {
	if d.special != "" {
		return nil, rangeError("Intl.RelativeTimeFormat requires a finite number")
	}
	singular := strings.TrimSuffix(unit, "s")
	if !slices.Contains([]string{"year", "quarter", "month", "week", "day", "hour", "minute", "second"}, singular) {
		return nil, rangeError("Invalid unit argument for format() '%.80s'", unit)
	}
	l, path := f.number.locale, "field/"+withWidth(singular, f.style)
	// Like ICU, treat a value that is within half a percent of an integer as that integer.
	if offset, fraction := d.round(-2, 1, "halfExpand").split(1, 0); f.useWords && fraction == "" {
		if d.negative && offset != "0" {
			offset = "-" + offset
		}
		if word := l.Get(path, offset); word != "" {
			return single(literal, word), nil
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
	return substitute(l.pluralForm(path+direction, n.category), literal, n.digits), nil
}

// withWidth returns CLDR's key for the long, short or narrow form of an entry.
func withWidth(key, width string) string { return strings.TrimSuffix(key+"-"+width, "-long") }
