package intl

import (
	"cmp"
	"strings"
	"time"
)

// calendar is a calendar system with the names and patterns that a locale has for it.
type calendar struct {
	locale    *locale
	numbering numberingSystem
	name      string // "gregory", "buddhist" or "persian"
}

// knownCalendars are the calendars that CLDR defines. Asking for one that has no data here is an error.
var knownCalendars = strings.Fields(`buddhist chinese coptic dangi ethioaa ethiopic gregory hebrew indian islamic
	islamic-civil islamic-rgsa islamic-tbla islamic-umalqura islamicc iso8601 japanese persian roc`)

func readCalendar(l *locale, o *optionReader) calendar {
	name := cmp.Or(l.resolveKeyword("ca", o.patternOption("calendar", keywordPattern), knownCalendars...), regionCalendars(l.maximizedTag.region)[0])
	c := calendar{l, l.resolveNumberingSystem(o), strings.Replace(name, "iso8601", "gregory", 1)}
	if c.cldrValue("date/full") == "" {
		o.recordError(rangeError(`Intl.DateTimeFormat: the calendar %q is not supported for the locale %s; use "gregory"`, name, l.tag.baseName()))
	}
	o.addResolved("calendar", name)
	o.addResolved("numberingSystem", c.numbering.name)
	return c
}

func (c calendar) cldrValue(key string) string { return c.locale.Get(c.name, key) }

// joinDateTime combines two patterns in the manner of a date style, as in "July 1 at 2:30".
func (c calendar) joinDateTime(style string, date, clock datePattern) datePattern {
	return parseDatePattern(cmp.Or(c.cldrValue("atTime/"+style), c.cldrValue("dateTime/"+style)), clock, date)
}

// fieldValues returns the numeric value of each date field (year, month and so on) at a local time. Hours run from 0 to
// 23.
func (c calendar) fieldValues(t time.Time) [fieldCount]int {
	v := [fieldCount]int{
		year: t.Year(), month: int(t.Month()), weekday: int(t.Weekday()), day: t.Day(),
		dayPeriod: t.Hour() / 12, hour: t.Hour(), minute: t.Minute(), second: t.Second(), subsecond: t.Nanosecond() / 1e6,
	}
	switch {
	case c.name == "buddhist":
		v[year] += 543
	case c.name == "persian":
		v[year], v[month], v[day] = persianDate(t)
	case v[year] > 0:
		v[era] = 1
	default:
		v[year] = 1 - v[year] // The year 0 is 1 BC.
	}
	return v
}

// persianDate converts to the arithmetic Solar Hijri calendar, which has 8 leap years in a cycle of 33.
func persianDate(t time.Time) (y, m, d int) {
	const (
		daysBeforeUnixEpoch = 492268
		daysPerCycle        = 33*365 + 8
		firstHalf           = 6 * 31 // The other months have up to 30 days.
	)
	_, offset := t.Zone()
	days := floorDiv(int(t.Unix())+offset, 24*60*60) + daysBeforeUnixEpoch
	y = 1 + floorDiv(33*days+3, daysPerCycle)
	days -= 365*(y-1) + floorDiv(8*y+21, 33)
	if days < firstHalf {
		return y, days/31 + 1, days%31 + 1
	}
	return y, (days-firstHalf)/30 + 7, (days-firstHalf)%30 + 1
}

func floorDiv(a, b int) int { return (a - (a%b+b)%b) / b }
