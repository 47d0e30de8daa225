package intl

import (
	"cmp"
	"math"
	"slices"
)

// datePatternMatcher finds a locale's best date pattern for a skeleton (UTS #35, part 4, "Matching Skeletons"). The standard
// leaves the weights and tie-breaks open. They follow ICU's, because programs depend on the output of V8.
type datePatternMatcher struct {
	calendar
	candidates []patternCandidate
}

type patternCandidate struct {
	skeleton         dateSkeleton
	pattern          datePattern
	inheritanceDepth int  // number of parent locales through which the pattern is inherited
	skeletonFromCLDR bool // CLDR gives the skeleton; otherwise it is derived from the pattern
}

var dateStyles = []string{"full", "long", "medium", "short"}

func newPatternSet(c calendar) *datePatternMatcher {
	set := &datePatternMatcher{calendar: c}
	addDerived := func(text string) {
		p := parseDatePattern(text)
		s := p.skeleton().normalized()
		if !slices.ContainsFunc(set.candidates, func(c patternCandidate) bool { return c.skeleton.withoutPaddingWidths() == s.withoutPaddingWidths() }) {
			set.candidates = append(set.candidates, patternCandidate{skeleton: s, pattern: p})
		}
	}
	for _, f := range dateFieldInfo {
		addDerived(f.letters[:1])
	}
	for _, style := range dateStyles {
		addDerived(c.cldrValue("date/" + style))
		addDerived(c.cldrValue("time/" + style))
	}
	for _, key := range c.locale.Children(c.name, "skeleton") {
		next := patternCandidate{
			skeleton:         parseDatePattern(key).skeleton().normalized(),
			pattern:          parseDatePattern(c.cldrValue("skeleton/" + key)),
			inheritanceDepth: c.locale.Depth(c.name, "skeleton", key),
			skeletonFromCLDR: true,
		}
		if next.pattern == nil {
			continue
		}
		if i := slices.IndexFunc(set.candidates, func(c patternCandidate) bool { return c.skeleton == next.skeleton }); i >= 0 {
			set.candidates[i].pattern, set.candidates[i].skeletonFromCLDR = next.pattern, true
		} else {
			set.candidates = append(set.candidates, next)
		}
	}
	return set
}

// withoutPaddingWidths removes the differences in width that only affect zero padding.
func (s dateSkeleton) withoutPaddingWidths() dateSkeleton {
	for f, t := range s {
		if t.width < 4 && (dateField(f) != month || t.width < 3) {
			s[f].width = 0
		}
	}
	return s
}

// bestPattern returns the pattern for a skeleton. If no single pattern has all fields, it combines a date and a time.
func (set *datePatternMatcher) bestPattern(want dateSkeleton) datePattern {
	want = want.normalized()
	if c, missing := set.closestCandidate(want); missing.isEmpty() {
		return c.withRequestedWidths(want)
	}
	date, clock := want.splitDateAndTime()
	if date.isEmpty() || clock.isEmpty() {
		return set.assemblePattern(want)
	}
	style := "short"
	switch width := want[month].width; {
	case width == 4 && want.has(weekday):
		style = "full"
	case width == 4:
		style = "long"
	case width == 3:
		style = "medium"
	}
	return set.joinDateTime(style, set.assemblePattern(date), set.assemblePattern(clock))
}

// assemblePattern starts with the closest pattern and appends the fields that it lacks.
func (set *datePatternMatcher) assemblePattern(want dateSkeleton) datePattern {
	c, missing := set.closestCandidate(want)
	p := c.withRequestedWidths(want)
	for !missing.isEmpty() {
		if i := slices.IndexFunc(p, func(t patternToken) bool { return t.letter == 's' }); i >= 0 && missing.has(subsecond) {
			p = slices.Insert(p, i+1, patternToken{text: set.numbering.symbolOrPattern("decimal")}, want[subsecond])
			missing[subsecond] = patternToken{}
			continue
		}
		c, missing = set.closestCandidate(missing)
		last := zoneName
		for !c.skeleton.has(last) {
			last--
		}
		name := datePattern{{text: set.locale.Get("field", cldrFieldKeys[dateFieldInfo[last].name], "name")}}
		p = parseDatePattern(cmp.Or(set.cldrValue("append/"+dateFieldInfo[last].appendItem), "{0} {1}"), p, c.withRequestedWidths(want), name)
	}
	return p
}

// closestCandidate returns the nearest candidate that has no unwanted field, and the wanted fields that it lacks. Every
// field has a candidate of its own, so the result covers at least one field.
func (set *datePatternMatcher) closestCandidate(want dateSkeleton) (best patternCandidate, missing dateSkeleton) {
	const unwantedField, missingField = 0x10000, 0x1000
	bestDistance, bestLacks := math.MaxInt, 0
	for _, c := range set.candidates {
		distance, lacks := 0, 0
		for f := range fieldCount {
			switch wanted, offered := want[f], c.skeleton[f]; {
			case wanted == offered:
			case wanted.letter == 0:
				distance += unwantedField
			case offered.letter == 0:
				distance += missingField
				lacks |= 1 << f
			default:
				distance += abs(wanted.matchWeight() - offered.matchWeight())
			}
		}
		// On a tie, prefer the candidate with the larger units, and then the one from the more specific locale.
		if cmp.Or(distance-bestDistance, bestLacks-lacks, c.inheritanceDepth-best.inheritanceDepth) < 0 {
			best, bestDistance, bestLacks = c, distance, lacks
		}
	}
	for f := range fieldCount {
		if !best.skeleton.has(f) {
			missing[f] = want[f]
		}
	}
	return best, missing
}

var patternLetterWeights = map[byte]int{'Y': 1, 'L': 1, 'e': 1, 'c': 2, 'b': 1, 'B': 3, 'K': 1, 'H': 10, 'k': 11, 'O': 1, 'v': 2}

// matchWeight returns a number whose difference between two tokens measures how unlike they are. Numeric and textual
// forms differ most, different pattern letters less, and different widths of one letter least.
func (t patternToken) matchWeight() int {
	weight := 0x100 + 0x10*patternLetterWeights[t.letter]
	switch {
	case t.isNumeric():
		return weight + t.width
	case t.width == 5: // narrow
		return -weight - 1
	}
	return -weight - max(3, t.width)
}

// withRequestedWidths returns the candidate's pattern with the wanted widths. A field keeps its width if the locale
// chose that width for exactly this skeleton, or writes a number where a name was requested, as Japanese does for
// months.
func (c patternCandidate) withRequestedWidths(want dateSkeleton) datePattern {
	p := slices.Clone(c.pattern)
	for i, t := range p {
		f := t.field()
		if t.letter == 0 || !want.has(f) || f == minute || f == second {
			continue
		}
		wanted, declared := want[f], c.skeleton[f]
		if f == weekday {
			wanted.width = max(3, wanted.width)
		}
		if !c.skeletonFromCLDR || (declared.width != wanted.width && t.isNumeric() == declared.isNumeric()) {
			p[i].width = wanted.width
		}
		if f == dayPeriod || f == zoneName {
			p[i].letter = wanted.letter
		}
	}
	return p
}

func abs(n int) int { return max(n, -n) }
