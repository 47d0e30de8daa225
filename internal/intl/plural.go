package intl

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/intl/cldr"
)

// pluralRules implements Intl.PluralRules.
type pluralRules struct {
	rules     pluralSet
	precision precision
}

func newPluralRules(l *locale, o *options) *pluralRules {
	p := &pluralRules{rules: loadPlurals(l.tag, o.reportOneOf("type", "cardinal", "cardinal", "ordinal"))}
	if notation := o.oneOf("notation", "standard", notations...); notation != "standard" {
		o.fail(rangeError("Intl.PluralRules: the notation %q is not supported", notation))
	}
	p.precision = readPrecision(o, 0, 3, false)
	o.report("pluralCategories", append(p.rules.categories, "other"))
	p.precision.reportRounding(o)
	return p
}

func (p *pluralRules) category(d decimal) string { return p.rules.category(p.precision.apply(d)) }

// pluralSet holds the plural rules of a language, in the syntax of UTS #35, part 3, section 5.1.
type pluralSet struct {
	language   string
	categories []string // all except "other"
	conditions []string // one for each category
}

func loadPlurals(t tag, kind string) pluralSet {
	data, set := cldr.Supplemental(), pluralSet{language: t.language}
	name := t.lookup(func(name string) bool { return len(data.Children(kind, name)) > 0 })
	for _, category := range []string{"zero", "one", "two", "few", "many"} {
		if condition := data.Get(kind, name, category); condition != "" {
			set.categories, set.conditions = append(set.categories, category), append(set.conditions, condition)
		}
	}
	return set
}

func (s pluralSet) category(r rounded) string {
	if r.special != "" {
		return "other"
	}
	n := operands{exponent: r.exponent}
	n.integer, n.fraction = r.shift(r.exponent).split(1, r.minFraction-r.exponent)
	for i, condition := range s.conditions {
		for alternative := range strings.SplitSeq(condition, " or ") {
			holds := true
			for relation := range strings.SplitSeq(alternative, " and ") {
				holds = holds && n.satisfy(relation)
			}
			if holds {
				return s.categories[i]
			}
		}
	}
	return "other"
}

// rangeCategory returns the category of a range, given the categories of its ends.
func (s pluralSet) rangeCategory(start, end string) string {
	return cmp.Or(cldr.Supplemental().Get("pluralRange", s.language, start, end), "other")
}

// operands are the visible digits of a number, on which its plural category depends.
type operands struct {
	integer, fraction string
	exponent          int
}

// satisfy evaluates a relation such as "n % 100 != 11..14,19".
func (n operands) satisfy(relation string) bool {
	words := strings.Fields(relation)
	negated := words[len(words)-2] == "!="
	trimmed := strings.TrimRight(n.fraction, "0")
	var value int
	switch words[0] {
	case "n", "i":
		if words[0] == "n" && trimmed != "" {
			return negated // Ranges contain only integers.
		}
		value = lowDigits(n.integer)
	case "v":
		value = len(n.fraction)
	case "w":
		value = len(trimmed)
	case "f":
		value = lowDigits(n.fraction)
	case "t":
		value = lowDigits(trimmed)
	case "c", "e":
		value = n.exponent
	}
	if words[1] == "%" {
		value %= lowDigits(words[2])
	}
	for span := range strings.SplitSeq(words[len(words)-1], ",") {
		if low, high, _ := strings.Cut(span, ".."); lowDigits(low) <= value && value <= lowDigits(cmp.Or(high, low)) {
			return !negated
		}
	}
	return negated
}

// lowDigits converts digits to an int. A long number is replaced by a large one with the same last nine digits, which
// no plural rule can distinguish from it.
func lowDigits(digits string) int {
	if digits = strings.TrimLeft(digits, "0"); len(digits) > 9 {
		digits = "1" + digits[len(digits)-9:]
	}
	n, _ := strconv.Atoi(digits) // The empty string is zero.
	return n
}
