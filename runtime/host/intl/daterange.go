package intl

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// formatRange formats two times, writing the fields that they share only once if the locale has a pattern for that
// (UTS #35, part 4, "Interval Formats"). It returns nil if the format does not show the difference between them.
func (f *dateFormat) formatRange(from, to time.Time) formatParts {
	want := f.pattern.skeleton()
	if want[dayPeriod].letter == 'a' {
		want[dayPeriod] = patternToken{}
	}
	differing, visible := f.largestDifferingField(want, from, to)
	if !visible {
		return nil
	}
	date, clock := want.splitDateAndTime()
	var p datePattern
	switch {
	case clock.isEmpty():
		p = f.intervalPattern(date, differing)
	case differing <= day: // Times on different days are each written with their date.
		if date.isEmpty() {
			differing = min(differing, year)
		}
		for _, unit := range []dateField{era, year, month, day} {
			if unit >= differing {
				want.addFields(unit)
			}
		}
		p = f.fallbackRangePattern(want)
	case date.isEmpty():
		p = f.intervalPattern(clock, differing)
	default:
		if f.closestIntervalKey(clock) == "" {
			date = withoutZeroPadding(date)
		}
		p = parseDatePattern(f.cldrValue("dateTime/medium"), f.intervalPattern(clock, differing), f.bestPattern(date))
	}
	return f.renderRange(p, from, to)
}

// largestDifferingField returns the largest field in which two times differ, and whether the format is precise enough to
// show that difference.
func (f *dateFormat) largestDifferingField(shown dateSkeleton, from, to time.Time) (dateField, bool) {
	a, b := f.fieldValues(from.In(f.zone.location)), f.fieldValues(to.In(f.zone.location))
	if shown.has(weekday) {
		shown.addFields(day)
	}
	for unit := range zoneName {
		if unit != weekday && a[unit] != b[unit] {
			return unit, slices.ContainsFunc(shown[unit:zoneName], func(t patternToken) bool { return t.letter != 0 })
		}
	}
	return 0, false
}

// fallbackRangePattern returns the pattern that writes both ends of a range in full.
func (f *dateFormat) fallbackRangePattern(s dateSkeleton) datePattern {
	p := f.bestPattern(s)
	var out datePattern
	for _, piece := range substituteParts(f.cldrValue("intervalFallback"), literalPartType, singlePart("date", ""), singlePart("date", "")) {
		if piece.Type == literalPartType {
			out = append(out, patternToken{text: piece.Value})
		} else {
			out = append(out, p...)
		}
	}
	return out
}

// intervalPattern returns the pattern for a range of dates, or for a range of times on one day.
func (f *dateFormat) intervalPattern(want dateSkeleton, differing dateField) datePattern {
	extended := withoutZeroPadding(want)
	if differing < day && f.closestIntervalKey(want) != "" { // "Jan 5" needs a year if the years differ.
		for unit := differing; unit <= month; unit++ {
			extended.addFields(unit)
		}
	}
	key := f.closestIntervalKey(extended)
	letters := dateFieldInfo[differing].letters
	if differing == dayPeriod {
		letters += dateFieldInfo[hour].letters
	}
	var text string
	for _, letter := range letters {
		text = cmp.Or(text, f.cldrValue("interval/"+key+"/"+string(letter)))
	}
	if text == "" {
		return f.fallbackRangePattern(want)
	}
	p, declared := parseDatePattern(text), parseDatePattern(key).skeleton()
	for i, t := range p {
		switch unit := t.field(); {
		case t.letter == 0 || unit == hour || unit == minute:
		case unit == zoneName:
			p[i].letter = want[unit].letter
		case t.width == declared[unit].width:
			p[i].width = max(t.width, extended[unit].width)
		}
	}
	return p.withHourLetter(f.hourLetter)
}

// withoutZeroPadding removes the leading zeros from a date skeleton, because the locale's interval patterns determine
// the padding.
func withoutZeroPadding(s dateSkeleton) dateSkeleton {
	for _, unit := range []dateField{month, weekday, day} {
		if width := s[unit].width; width == 2 || (unit == weekday && width == 3) {
			s[unit].width = 1
		}
	}
	return s
}

// closestIntervalKey returns the key of the closest interval patterns with exactly the wanted fields, or "".
func (f *dateFormat) closestIntervalKey(want dateSkeleton) (best string) {
	const numberForName = 0x100
	bestDistance := math.MaxInt
candidates:
	for _, key := range f.locale.Children(f.name, "interval") {
		distance := 0
		for unit, offered := range parseDatePattern(key).skeleton() {
			wanted := want[unit]
			if (wanted.letter == 0) != (offered.letter == 0) || wanted.is12Hour() != offered.is12Hour() || wanted.letter == 'O' {
				continue candidates
			}
			if wanted.isNumeric() != offered.isNumeric() {
				distance += numberForName
			}
			distance += abs(wanted.width - offered.width)
		}
		if distance < bestDistance {
			best, bestDistance = key, distance
		}
	}
	return best
}

// renderRange formats an interval pattern, in which the second time begins at the first repeated field.
func (f *dateFormat) renderRange(p datePattern, from, to time.Time) formatParts {
	var firsts, repeats []int
	for i, t := range p {
		if first := slices.IndexFunc(p[:i], func(u patternToken) bool { return u.field() == t.field() }); t.letter != 0 && first >= 0 {
			firsts, repeats = append(firsts, first), append(repeats, i)
		}
	}
	if repeats == nil {
		return nil
	}
	out := append(f.render(p[:repeats[0]], from), f.render(p[repeats[0]:], to)...)
	out[slices.Min(firsts) : slices.Max(firsts)+1].withSource("startRange")
	out[repeats[0] : slices.Max(repeats)+1].withSource("endRange")
	return out.withSource("shared")
}
