package intl

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// splitNumberPattern splits the positive form of a CLDR number pattern around its digits.
func splitNumberPattern(pattern string) (prefix, digits, suffix string) {
	pattern, _, _ = strings.Cut(pattern, ";")
	start, end := strings.IndexAny(pattern, "#0"), strings.LastIndexAny(pattern, "#0")+1
	if start < 0 {
		return pattern, "", ""
	}
	return pattern[:start], pattern[start:end], pattern[end:]
}

// signedAffixes returns the prefix and suffix of a pattern for a sign. A plus or approximately sign takes the position
// of the minus sign.
func signedAffixes(pattern, sign string, approximate bool) (prefix, suffix string) {
	_, negative, _ := strings.Cut(pattern, ";")
	useNegative := (negative != "" && sign == "-") || (strings.Contains(negative, "-") && (sign != "" || approximate))
	if approximate {
		sign = "~" + sign
	}
	if useNegative {
		pattern = strings.Replace(negative, "-", sign, 1)
	} else {
		pattern = sign + pattern
	}
	prefix, _, suffix = splitNumberPattern(pattern)
	return prefix, suffix
}

var affixSymbols = map[rune]string{'-': "minusSign", '+': "plusSign", '~': "approximatelySign", '%': "percentSign", '¤': "currency"}

// affixParts replaces the symbols in the prefix or suffix of a number pattern.
func (f *numberFormat) affixParts(affix string) (out formatParts) {
	var text string
	flush := func() {
		kind := literalPartType
		if f.notation == "compact" && strings.ContainsFunc(text, unicode.IsLetter) {
			kind = "compact"
		}
		out, text = append(out, splitPadding(kind, text)...), ""
	}
	quoted := false
	for _, r := range affix {
		switch kind := affixSymbols[r]; {
		case r == '\'':
			quoted = !quoted
		case quoted || kind == "":
			text += string(r)
		default:
			flush()
			value := f.currencySymbol
			if kind != "currency" {
				value = f.symbolOrPattern(kind)
			}
			if kind == "percentSign" && f.style == "unit" {
				kind = "unit"
			}
			out = append(out, splitPadding(kind, value)...)
		}
	}
	flush()
	return out
}

// joinAffixes concatenates the number and its affixes. A no-break space separates a currency's letters from the digits:
// "CHF 5" but "$5".
func (n numberLayout) joinAffixes() formatParts {
	space := func(affix, digits formatPart, inner, outer func(string) (rune, int)) formatParts {
		letter, _ := inner(affix.Value)
		digit, _ := outer(digits.Value)
		if affix.Type == "currency" && !unicode.IsSymbol(letter) && unicode.IsDigit(digit) {
			return singlePart(literalPartType, "\u00a0")
		}
		return nil
	}
	var before, after formatParts
	if len(n.digits) > 0 && len(n.prefix) > 0 {
		before = space(n.prefix[len(n.prefix)-1], n.digits[0], utf8.DecodeLastRuneInString, utf8.DecodeRuneInString)
	}
	if len(n.digits) > 0 && len(n.suffix) > 0 {
		after = space(n.suffix[0], n.digits[len(n.digits)-1], utf8.DecodeRuneInString, utf8.DecodeLastRuneInString)
	}
	return slices.Concat(n.prefix, before, n.digits, after, n.suffix)
}

// addUnitOrCurrencyName adds the unit or the spelled-out currency name, if the format has one.
func (f *numberFormat) addUnitOrCurrencyName(number formatParts, category string) formatParts {
	switch {
	case f.unit != "":
		return substituteParts(f.unitPattern(category), "unit", number)
	case f.currency != "" && f.currencySymbol == "":
		path := "currency/" + f.currency
		name := cmp.Or(f.locale.pluralForm(path, category), f.locale.Get(path), f.currency)
		pattern := cmp.Or(f.symbolOrPattern("currency/name/"+category), f.symbolOrPattern("currency/name/other"), "{0} {1}")
		return substituteParts(pattern, literalPartType, number, singlePart("currency", name))
	}
	return number
}

// unitPattern returns a pattern such as "{0} km/h". Quotients that CLDR does not list are composed of their two units.
func (f *numberFormat) unitPattern(category string) string {
	l := f.locale
	path := func(unit string) string { return "unit/" + unit + "/" + f.unitDisplay }
	if pattern := l.pluralForm(path(f.unit), category); pattern != "" {
		return pattern
	}
	numerator, denominator, _ := strings.Cut(f.unit, "-per-")
	pattern := l.pluralForm(path(numerator), category)
	if per := l.Get(path(denominator), "per"); per != "" {
		return substituteText(per, pattern)
	}
	name := strings.TrimSpace(substituteText(l.pluralForm(path(denominator), "one"), ""))
	return substituteText(l.Get(path("per")), pattern, name)
}
