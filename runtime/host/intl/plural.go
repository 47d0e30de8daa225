package intl

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/runtime/host/intl/cldr"
)

// pluralRules implements Intl.PluralRules.
type pluralRules struct {
	rules     pluralRuleSet
	precision digitOptions
}

func newPluralRules(l *locale, o *optionReader) *pluralRules {
	p := &pluralRules{rules: loadPlurals(l.tag, o.resolveEnumOption("type", "cardinal", "cardinal", "ordinal"))}
	if notation := o.resolveEnumOption("notation", "standard", notations...); notation != "standard" {
		o.recordError(rangeError("Intl.PluralRules: the notation %q is not supported", notation))
	}
	p.precision = readDigitOptions(o, 0, 3, false)
	o.addResolved("pluralCategories", append(p.rules.categories, "other"))
	p.precision.addResolvedRounding(o)
	return p
}

func (p *pluralRules) category(d decimal) string { return p.rules.category(p.precision.roundNumber(d)) }

// pluralRuleSet holds the plural rules of a language, in the syntax of UTS #35, part 3, section 5.1.
type pluralRuleSet struct {
	language   string
	categories []string // the plural categories, except "other"
	conditions []string // the rule for each entry of categories
}

func loadPlurals(t languageTag, kind string) pluralRuleSet {
	data, set := cldr.Supplemental(), pluralRuleSet{language: t.language}
	name := t.longestAvailablePrefix(func(name string) bool { return len(data.Children(kind, name)) > 0 })
	for _, category := range []string{"zero", "one", "two", "few", "many"} {
		if condition := data.Get(kind, name, category); condition != "" {
			set.categories, set.conditions = append(set.categories, category), append(set.conditions, condition)
		}
	}
	return set
}

func (s pluralRuleSet) category(r roundedNumber) string {
	if r.nonFiniteKind != "" {
		return "other"
	}
	n := pluralOperands{exponent: r.exponent}
	n.integer, n.fraction = r.scaleByPowerOfTen(r.exponent).integerAndFraction(1, r.minFractionDigits-r.exponent)
	for i, condition := range s.conditions {
		for alternative := range strings.SplitSeq(condition, " or ") {
			holds := true
			for relation := range strings.SplitSeq(alternative, " and ") {
				holds = holds && n.satisfiesRelation(relation)
			}
			if holds {
				return s.categories[i]
			}
		}
	}
	return "other"
}

// rangeCategory returns the category of a range, given the categories of its ends.
func (s pluralRuleSet) rangeCategory(start, end string) string {
	return cmp.Or(cldr.Supplemental().Get("pluralRange", s.language, start, end), "other")
}

// pluralOperands are the visible digits of a number, on which its plural category depends.
type pluralOperands struct {
	integer, fraction string
	exponent          int
}

// satisfiesRelation evaluates a relation such as "n % 100 != 11..14,19".
func (n pluralOperands) satisfiesRelation(relation string) bool {
	words := strings.Fields(relation)
	negated := words[len(words)-2] == "!="
	trimmed := strings.TrimRight(n.fraction, "0")
	var value int
	switch words[0] {
	case "n", "i":
		if words[0] == "n" && trimmed != "" {
			return negated // Ranges contain only integers.
		}
		value = parseClampedInt(n.integer)
	case "v":
		value = len(n.fraction)
	case "w":
		value = len(trimmed)
	case "f":
		value = parseClampedInt(n.fraction)
	case "t":
		value = parseClampedInt(trimmed)
	case "c", "e":
		value = n.exponent
	}
	if words[1] == "%" {
		value %= parseClampedInt(words[2])
	}
	for span := range strings.SplitSeq(words[len(words)-1], ",") {
		if low, high, _ := strings.Cut(span, ".."); parseClampedInt(low) <= value && value <= parseClampedInt(cmp.Or(high, low)) {
			return !negated
		}
	}
	return negated
}

// parseClampedInt converts digits to an int. A long number is replaced by a large one with the same last nine digits,
// which no plural rule can distinguish from it.
func parseClampedInt(digits string) int {
	if digits = strings.TrimLeft(digits, "0"); len(digits) > 9 {
		digits = "1" + digits[len(digits)-9:]
	}
	n, _ := strconv.Atoi(digits) // The empty string is zero.
	return n
}
