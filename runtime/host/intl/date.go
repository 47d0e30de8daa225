package intl

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/intl/cldr"
)

// dateFormat implements Intl.DateTimeFormat.
type dateFormat struct {
	calendar
	zone       timeZone
	pattern    datePattern
	hourLetter byte
}

// hourCyclePatternLetters holds the pattern letter for each of the hourCycles.
const hourCyclePatternLetters = "KhHk"

var hourCycles = []string{"h11", "h12", "h23", "h24"}

// dateComponents lists the options that select fields, in the order of resolvedOptions, with the skeleton for each
// value.
var dateComponents = []struct {
	field  dateField
	values map[string]string
}{
	{weekday, map[string]string{"short": "E", "long": "EEEE", "narrow": "EEEEE"}},
	{era, map[string]string{"short": "GGG", "long": "GGGG", "narrow": "GGGGG"}},
	{year, map[string]string{"numeric": "y", "2-digit": "yy"}},
	{month, map[string]string{"numeric": "M", "2-digit": "MM", "short": "MMM", "long": "MMMM", "narrow": "MMMMM"}},
	{day, map[string]string{"numeric": "d", "2-digit": "dd"}},
	{dayPeriod, map[string]string{"short": "B", "long": "BBBB", "narrow": "BBBBB"}},
	{hour, map[string]string{"numeric": "H", "2-digit": "HH"}},
	{minute, map[string]string{"numeric": "m", "2-digit": "mm"}},
	{second, map[string]string{"numeric": "s", "2-digit": "ss"}},
	{subsecond, nil},
	{zoneName, map[string]string{"short": "z", "long": "zzzz", "shortOffset": "O", "longOffset": "OOOO", "shortGeneric": "v", "longGeneric": "vvvv"}},
}

// newDateFormat creates a format. Method is the name of the Date method that uses it, or "" for the constructor.
func newDateFormat(l *locale, o *optionReader, method string) *dateFormat {
	f := &dateFormat{calendar: readCalendar(l, o), zone: readTimeZone(o)}
	cycle := readHourCycle(l, o)
	f.hourLetter = hourCyclePatternLetters[slices.Index(hourCycles, cycle)]
	dateStyle, timeStyle := o.enumOption("dateStyle", "", dateStyles...), o.enumOption("timeStyle", "", dateStyles...)
	styled := dateStyle != "" || timeStyle != ""
	want := readDateComponentOptions(o, styled)
	if method == "toLocaleDateString" && timeStyle != "" {
		o.recordError(typeError("Invalid option : timeStyle"))
	} else if method == "toLocaleTimeString" && dateStyle != "" {
		o.recordError(typeError("Invalid option : dateStyle"))
	}
	if o.err != nil {
		return nil
	}
	if styled {
		f.pattern = f.stylePattern(dateStyle, timeStyle)
	} else {
		f.pattern = f.bestPattern(withDefaultDateFields(want, method))
	}

	shown := f.pattern.skeleton()
	if shown.has(hour) {
		o.addResolved("hourCycle", cycle)
		o.addResolved("hour12", shown[hour].is12Hour())
	}
	if !styled {
		addResolvedComponents(o, shown)
	}
	o.addResolved("dateStyle", dateStyle)
	o.addResolved("timeStyle", timeStyle)
	return f
}

func readHourCycle(l *locale, o *optionReader) string {
	option := o.enumOption("hourCycle", "", hourCycles...)
	switch o.values["hour12"] {
	case "true":
		if l.tag.region == "JP" {
			return "h11"
		}
		return "h12"
	case "false":
		return "h23"
	}
	return cmp.Or(l.resolveKeyword("hc", option, hourCycles...), defaultHourCycle(l.maximizedTag))
}

func defaultHourCycle(likely languageTag) string {
	data := cldr.Supplemental()
	letter := cmp.Or(data.Get("hour", likely.language+"-"+likely.region), data.Get("hour", likely.region), "H")
	return hourCycles[strings.Index(hourCyclePatternLetters, letter)]
}

func readDateComponentOptions(o *optionReader, styled bool) dateSkeleton {
	o.enumOption("formatMatcher", "", "basic", "best fit")
	var letters string
	for _, c := range dateComponents {
		name := dateFieldInfo[c.field].name
		if c.field == subsecond {
			name += "Digits"
			letters += strings.Repeat("S", o.intOption(name, 0, 1, 3))
		} else {
			letters += c.values[o.enumOption(name, "", slices.Collect(maps.Keys(c.values))...)]
		}
		if styled && o.has(name) {
			o.recordError(typeError("Can't set option %s when dateStyle or timeStyle is used", name))
		}
	}
	return parseDatePattern(letters).skeleton()
}

// withDefaultDateFields adds the fields that a method shows if the options select none.
func withDefaultDateFields(s dateSkeleton, method string) dateSkeleton {
	hasDate := slices.ContainsFunc([]dateField{year, month, weekday, day}, s.has)
	hasTime := slices.ContainsFunc([]dateField{dayPeriod, hour, minute, second, subsecond}, s.has)
	if !hasDate && (method == "toLocaleDateString" || (!hasTime && method != "toLocaleTimeString")) {
		s.addFields(year, month, day)
	}
	if !hasTime && (method == "toLocaleTimeString" || (!hasDate && method == "toLocaleString")) {
		s.addFields(hour, minute, second)
	}
	return s
}

func addResolvedComponents(o *optionReader, shown dateSkeleton) {
	for _, c := range dateComponents {
		t := shown[c.field]
		if t.letter == 0 {
			continue
		}
		if c.field == subsecond {
			o.addResolved("fractionalSecondDigits", t.width)
		}
		if c.field != dayPeriod && c.field != zoneName {
			t.letter = dateFieldInfo[c.field].letters[0]
		}
		for value, letters := range c.values {
			if letters[0] == t.letter && (patternToken{letter: t.letter, width: len(letters)}).matchWeight() == t.matchWeight() {
				o.addResolved(dateFieldInfo[c.field].name, value)
			}
		}
	}
}

func (f *dateFormat) bestPattern(want dateSkeleton) datePattern {
	if want.has(hour) {
		want[hour].letter = f.hourLetter
	}
	return newPatternSet(f.calendar).bestPattern(want).withHourLetter(f.hourLetter)
}

func (f *dateFormat) stylePattern(dateStyle, timeStyle string) datePattern {
	date, p := parseDatePattern(f.cldrValue("date/"+dateStyle)), parseDatePattern(f.cldrValue("time/"+timeStyle))
	if timeStyle == "" {
		return date
	}
	if dateStyle != "" {
		p = f.joinDateTime(dateStyle, date, p)
	}
	if s := p.skeleton(); s[hour].letter != f.hourLetter {
		s[dayPeriod] = patternToken{}
		return f.bestPattern(s)
	}
	return p
}

func (f *dateFormat) format(t time.Time) formatParts { return f.render(f.pattern, t) }

func (f *dateFormat) render(p datePattern, t time.Time) formatParts {
	t = t.In(f.zone.location)
	values := f.fieldValues(t)
	out := make(formatParts, len(p))
	for i, tok := range p {
		if tok.letter == 0 {
			out[i] = formatPart{Type: literalPartType, Value: tok.text}
		} else {
			out[i] = formatPart{Type: dateFieldInfo[tok.field()].name, Value: f.fieldText(tok, values[tok.field()], t)}
		}
	}
	return out
}

// fieldText formats a field whose numeric value at the local time t is n.
func (f *dateFormat) fieldText(tok patternToken, n int, t time.Time) string {
	size := min(max(tok.width, 3), 5) - 3
	form := []string{"abbreviated/", "wide/", "narrow/"}[size]
	if tok.letter == 'L' || tok.letter == 'c' {
		form = "stand-alone/" + form
	} else {
		form = "format/" + form
	}
	switch tok.letter {
	case 'G':
		return f.cldrValue([]string{"eras/eraAbbr/", "eras/eraNames/", "eras/eraNarrow/"}[size] + strconv.Itoa(n))
	case 'y', 'Y':
		if tok.width == 2 {
			n %= 100
		}
	case 'M', 'L':
		if !tok.isNumeric() {
			return f.cldrValue("months/" + form + strconv.Itoa(n))
		}
	case 'E', 'e', 'c':
		return f.cldrValue("days/" + form + weekdayKeys[n])
	case 'a', 'b', 'B':
		var name string
		if tok.letter == 'B' {
			name = f.flexibleDayPeriod("dayPeriods/"+form, t)
		}
		return cmp.Or(name, f.cldrValue("dayPeriods/"+form+[]string{"am", "pm"}[n]))
	case 'h':
		n = (n+11)%12 + 1
	case 'K':
		n %= 12
	case 'k':
		n = cmp.Or(n, 24)
	case 'S':
		return f.numbering.localizeDigits(fmt.Sprintf("%03d", n)[:tok.width])
	case 'z', 'v', 'O':
		return f.zone.name(f.numbering, tok, t)
	}
	return f.numbering.localizeDigits(fmt.Sprintf("%0*d", tok.width, n))
}

// flexibleDayPeriod returns a phrase such as "in the evening". It never says "midnight", which is ambiguous.
func (f *dateFormat) flexibleDayPeriod(names string, t time.Time) string {
	data, shown := cldr.Supplemental(), f.pattern.skeleton()
	rules := "dayPeriod/" + f.locale.tag.longestAvailablePrefix(func(name string) bool { return len(data.Children("dayPeriod", name)) > 0 })
	now := t.Format("15") + ":00"
	onTheHour := (!shown.has(minute) || t.Minute() == 0) && (!shown.has(second) || t.Second() == 0)
	if noon := f.cldrValue(names + "noon"); noon != "" && onTheHour && data.Get(rules, "noon/at") == now {
		return noon
	}
	for _, period := range data.Children(rules) {
		from, before := data.Get(rules, period, "from"), data.Get(rules, period, "before")
		if (from <= now && now < before) || (from > before && (from <= now || now < before)) {
			return f.cldrValue(names + period)
		}
	}
	return ""
}
