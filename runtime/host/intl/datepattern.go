package intl

import (
	"slices"
	"strings"
)

// dateField identifies a component of a date. Larger units come first.
type dateField int

const (
	era dateField = iota
	year
	month
	weekday
	day
	dayPeriod
	hour
	minute
	second
	subsecond
	zoneName
	fieldCount
)

var dateFieldInfo = [fieldCount]struct {
	name       string // the field's part type in the result of formatToParts
	letters    string // the field's pattern letters, the usual one first
	appendItem string // the CLDR key of the pattern that appends the field to another pattern
}{
	{"era", "G", "Era"}, {"year", "yY", "Year"}, {"month", "ML", "Month"}, {"weekday", "Eec", "Day-Of-Week"}, {"day", "d", "Day"},
	{"dayPeriod", "abB", ""}, {"hour", "HkhK", "Hour"}, {"minute", "m", "Minute"}, {"second", "s", "Second"},
	{"fractionalSecond", "S", ""}, {"timeZoneName", "vzO", "Timezone"},
}

// patternToken is either a run of one pattern letter, such as MMM, or literal text (UTS #35, part 4, section 8).
type patternToken struct {
	letter byte // the pattern letter, or 0 for literal text
	width  int
	text   string
}

// field returns the component that the token shows, or fieldCount for text.
func (t patternToken) field() dateField {
	for f := range fieldCount {
		if strings.IndexByte(dateFieldInfo[f].letters, t.letter) >= 0 {
			return f
		}
	}
	return fieldCount
}

func (t patternToken) isNumeric() bool {
	switch t.field() {
	case era, weekday, dayPeriod, zoneName:
		return false
	case month:
		return t.width <= 2
	}
	return true
}

func (t patternToken) is12Hour() bool { return t.letter == 'h' || t.letter == 'K' }

// datePattern is a parsed CLDR date pattern.
type datePattern []patternToken

// parseDatePattern parses a pattern, replacing the placeholders {0} to {9} with other patterns.
func parseDatePattern(text string, args ...datePattern) (p datePattern) {
	addText := func(s string) {
		if len(p) == 0 || p[len(p)-1].letter != 0 {
			p = append(p, patternToken{})
		}
		p[len(p)-1].text += s
	}
	for quoted := false; text != ""; {
		n := 1
		switch c := text[0]; {
		case strings.HasPrefix(text, "''"):
			addText("'")
			n = 2
		case c == '\'':
			quoted = !quoted
		case c == '{':
			p, n = append(p, args[text[1]-'0']...), len("{0}")
		case !quoted && (patternToken{letter: c}).field() != fieldCount:
			n = len(text) - len(strings.TrimLeft(text, text[:1]))
			p = append(p, patternToken{letter: c, width: n})
		default:
			addText(text[:1])
		}
		text = text[n:]
	}
	return p
}

// withHourLetter returns a copy of the pattern that shows hours with the given letter.
func (p datePattern) withHourLetter(letter byte) datePattern {
	p = slices.Clone(p)
	for i := range p {
		if p[i].field() == hour {
			p[i].letter = letter
		}
	}
	return p
}

// dateSkeleton lists the fields of a pattern and their widths, without order or punctuation.
type dateSkeleton [fieldCount]patternToken

func (p datePattern) skeleton() (s dateSkeleton) {
	for _, t := range p {
		if t.letter != 0 {
			s[t.field()] = t
		}
	}
	return s
}

func (s dateSkeleton) has(f dateField) bool { return s[f].letter != 0 }

func (s dateSkeleton) isEmpty() bool { return s == dateSkeleton{} }

// addFields adds fields in their shortest form, unless the skeleton has them already.
func (s *dateSkeleton) addFields(list ...dateField) {
	for _, f := range list {
		if !s.has(f) {
			s[f] = patternToken{letter: dateFieldInfo[f].letters[0], width: 1}
		}
	}
}

// splitDateAndTime separates the date fields from the time fields.
func (s dateSkeleton) splitDateAndTime() (date, clock dateSkeleton) {
	copy(date[:dayPeriod], s[:dayPeriod])
	copy(clock[dayPeriod:], s[dayPeriod:])
	return date, clock
}

// normalized adds the fields that other fields imply, and drops the day period from a 24-hour clock.
func (s dateSkeleton) normalized() dateSkeleton {
	if s.has(minute) && s.has(subsecond) {
		s.addFields(second)
	}
	if s[hour].is12Hour() {
		s.addFields(dayPeriod)
	} else if s.has(hour) {
		s[dayPeriod] = patternToken{}
	}
	return s
}
