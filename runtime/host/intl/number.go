package intl

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/runtime/host/intl/cldr"
)

// numberFormat implements Intl.NumberFormat.
type numberFormat struct {
	numberingSystem
	precision digitOptions
	plurals   pluralRuleSet

	style, notation, signDisplay string
	currency                     string
	currencySymbol               string // the currency's symbol or code; empty if its name is spelled out
	unit, unitDisplay            string // unit is empty if the pattern itself shows a percent sign

	pattern                     string // such as "¤#,##0.00;(¤#,##0.00)"
	compactPatternsPath         string // where the compact patterns are in the locale data
	decimalSign, groupSeparator string
	primaryGroupSize            int // digits in the group next to the decimal point; 0 disables grouping
	secondaryGroupSize          int
	minGroupingDigits           int // digits that must precede the first group for it to be separated
}

var notations = []string{"standard", "scientific", "engineering", "compact"}

func newNumberFormat(l *locale, o *optionReader) *numberFormat {
	f := &numberFormat{numberingSystem: l.resolveNumberingSystem(o), plurals: loadPlurals(l.tag, "cardinal")}
	f.pattern, f.decimalSign, f.groupSeparator = f.symbolOrPattern("decimal/standard"), f.symbolOrPattern("decimal"), f.symbolOrPattern("group")
	o.addResolved("numberingSystem", f.name)
	f.style = o.resolveEnumOption("style", "decimal", "decimal", "percent", "currency", "unit")
	f.notation = o.enumOption("notation", "standard", notations...)
	compactDisplay := o.enumOption("compactDisplay", "short", "short", "long")
	f.compactPatternsPath = "decimal/" + compactDisplay
	f.readCurrency(o)
	f.readUnit(o)

	minFraction, maxFraction := 0, 3
	if f.style == "currency" && f.notation == "standard" {
		minFraction = parseClampedInt(cmp.Or(cldr.Supplemental().Get("currencyDigits", f.currency), "2"))
		maxFraction = minFraction
	} else if f.style == "percent" {
		maxFraction = 0
	}
	f.precision = readDigitOptions(o, minFraction, maxFraction, f.notation == "compact")
	f.readGrouping(o)
	o.addResolved("notation", f.notation)
	if f.notation == "compact" {
		o.addResolved("compactDisplay", compactDisplay)
	}
	f.signDisplay = o.resolveEnumOption("signDisplay", "auto", "auto", "never", "always", "exceptZero", "negative")
	f.precision.addResolvedRounding(o)
	return f
}

func (f *numberFormat) readCurrency(o *optionReader) {
	code := strings.ToUpper(o.patternOption("currency", currencyPattern))
	display := o.enumOption("currencyDisplay", "symbol", "code", "symbol", "narrowSymbol", "name")
	sign := o.enumOption("currencySign", "standard", "standard", "accounting")
	if f.style != "currency" {
		return
	}
	if code == "" {
		o.recordError(typeError("Currency code is required with currency style."))
	}
	o.addResolved("currency", code)
	o.addResolved("currencyDisplay", display)
	o.addResolved("currencySign", sign)
	own := func(key string) string { return f.locale.Get("currency", code, key) }
	f.currency = code
	f.decimalSign = cmp.Or(own("decimal"), f.symbolOrPattern("currencyDecimal"), f.decimalSign)
	f.groupSeparator = cmp.Or(own("group"), f.symbolOrPattern("currencyGroup"), f.groupSeparator)
	if display == "name" {
		return
	}
	f.currencySymbol, f.pattern, f.compactPatternsPath = code, cmp.Or(own("pattern"), f.symbolOrPattern("currency/"+sign)), "currency/short"
	if display != "code" {
		f.currencySymbol = cmp.Or(own(display), own("symbol"), code)
	}
}

func (f *numberFormat) readUnit(o *optionReader) {
	unit, given := o.values["unit"]
	display := o.enumOption("unitDisplay", "short", displayWidths...)
	for _, simple := range strings.SplitN(unit, "-per-", 2) {
		if given && cldr.Supplemental().Get("unit", simple) == "" {
			o.recordError(rangeError("Invalid unit argument for Intl.NumberFormat() '%.80s'", unit))
		}
	}
	switch f.style {
	case "percent":
		f.unit, f.unitDisplay = "percent", "short"
	case "unit":
		if !given {
			o.recordError(typeError("Unit is required with unit style."))
		}
		f.unit, f.unitDisplay = unit, display
		o.addResolved("unit", unit)
		o.addResolved("unitDisplay", display)
	}
	if f.unit == "percent" && f.unitDisplay != "long" && f.notation != "compact" {
		f.unit, f.pattern = "", f.symbolOrPattern("percent/standard")
	}
}

func (f *numberFormat) readGrouping(o *optionReader) {
	grouping := "auto"
	if f.notation == "compact" {
		grouping = "min2"
	}
	switch grouping = o.enumOption("useGrouping", grouping, "auto", "always", "min2", "false"); grouping {
	case "false":
		o.addResolved("useGrouping", false)
		return
	case "always":
		f.minGroupingDigits = 1
	case "min2":
		f.minGroupingDigits = 2
	default:
		f.minGroupingDigits = parseClampedInt(f.locale.Get("number/minimumGroupingDigits"))
	}
	o.addResolved("useGrouping", grouping)
	_, digits, _ := splitNumberPattern(f.pattern)
	integer, _, _ := strings.Cut(digits, ".")
	if groups := strings.Split(integer, ","); len(groups) > 1 {
		f.primaryGroupSize, f.secondaryGroupSize = len(groups[len(groups)-1]), len(groups[1])
	}
}

// numberLayout is a formatted number without its unit or currency name. Ranges can share the affixes.
type numberLayout struct {
	prefix, digits, suffix formatParts
	pluralCategory         string
}

func (f *numberFormat) format(d decimal) formatParts {
	n := f.layout(d, false)
	return f.addUnitOrCurrencyName(n.joinAffixes(), n.pluralCategory)
}

func (f *numberFormat) formatRange(from, to decimal) formatParts {
	a, b := f.layout(from, false), f.layout(to, false)
	if slices.Equal(a.joinAffixes(), b.joinAffixes()) {
		return f.addUnitOrCurrencyName(f.layout(from, true).joinAffixes(), a.pluralCategory).withSource("shared")
	}
	// Equal affixes are written once, unless they are a single character: "3–5 €" but "$3 – $5".
	var shared numberLayout
	affixLength := func() int { return utf8.RuneCountInString(a.prefix.String() + a.suffix.String()) }
	if slices.Equal(a.prefix, b.prefix) && slices.Equal(a.suffix, b.suffix) && affixLength() > 1 {
		shared = a
		a.prefix, a.suffix, b.prefix, b.suffix = nil, nil, nil, nil
	}
	pattern := f.symbolOrPattern("range")
	if (affixLength() > 0 || f.showsExponent()) && !strings.Contains(pattern, " ") {
		pattern = substituteText(pattern, "{0} ", " {1}")
	}
	shared.digits = substituteParts(pattern, literalPartType, a.joinAffixes().withSource("startRange"), b.joinAffixes().withSource("endRange"))
	return f.addUnitOrCurrencyName(shared.joinAffixes(), f.plurals.rangeCategory(a.pluralCategory, b.pluralCategory)).withSource("shared")
}

func (f *numberFormat) showsExponent() bool {
	return f.notation == "scientific" || f.notation == "engineering"
}

func (f *numberFormat) layout(d decimal, approximate bool) numberLayout {
	r := f.round(d)
	n := numberLayout{digits: f.digitParts(r), pluralCategory: f.plurals.category(r)}
	sign := f.sign(r.decimal)
	prefix, suffix := signedAffixes(f.pattern, sign, approximate)
	if compact := f.compactPattern(r); compact != "" {
		before, digits, after := splitNumberPattern(compact)
		if strings.ContainsAny(compact, "¤;") { // The pattern places the currency symbol or the sign itself.
			prefix, suffix = signedAffixes(compact, sign, approximate)
		} else {
			prefix, suffix = prefix+before, after+suffix
		}
		if digits == "" { // such as the French "mille"
			n.digits = nil
		}
	}
	n.prefix, n.suffix = f.affixParts(prefix), f.affixParts(suffix)
	return n
}

// round scales a number for the style and notation, and rounds it.
func (f *numberFormat) round(d decimal) roundedNumber {
	if f.style == "percent" {
		d = d.scaleByPowerOfTen(2)
	}
	if d.digits == "" {
		return f.precision.roundNumber(d)
	}
	exponent := f.exponentFor(d.pointPosition - 1)
	r := f.precision.roundNumber(d.scaleByPowerOfTen(-exponent))
	if !r.isZero() && r.pointPosition+exponent > d.pointPosition { // Rounding added a digit: 999,999 is 1M, not 1000K.
		exponent = f.exponentFor(d.pointPosition)
		r = f.precision.roundNumber(d.scaleByPowerOfTen(-exponent))
	}
	r.exponent = exponent
	return r
}

// exponentFor returns the power of ten by which the notation divides numbers of a magnitude.
func (f *numberFormat) exponentFor(magnitude int) int {
	switch f.notation {
	case "scientific":
		return magnitude
	case "engineering":
		return magnitude - (magnitude%3+3)%3
	case "compact":
		if path, magnitude := f.compactEntry(magnitude); path != "" {
			_, digits, _ := splitNumberPattern(f.symbolOrPattern(path + "other"))
			return magnitude - len(digits) + 1
		}
	}
	return 0
}

// compactEntry returns the path and magnitude of the largest compact patterns that apply to a magnitude. The path is
// empty if the locale does not abbreviate such numbers.
func (f *numberFormat) compactEntry(magnitude int) (string, int) {
	const smallest, largest = 3, 19 // the magnitudes for which CLDR can have patterns
	for m := min(magnitude, largest); m >= smallest; m-- {
		path := f.compactPatternsPath + "/1" + zeroDigits(m) + "/"
		if pattern := f.symbolOrPattern(path + "other"); pattern == "0" {
			break
		} else if pattern != "" {
			return path, m
		}
	}
	return "", 0
}

func (f *numberFormat) compactPattern(r roundedNumber) string {
	if f.notation != "compact" || r.exponent == 0 {
		return ""
	}
	path, _ := f.compactEntry(r.pointPosition - 1 + r.exponent)
	r.exponent = 0
	var exact string
	if r.digits == "1" && r.pointPosition == 1 && !r.negative {
		exact = f.symbolOrPattern(path + "1")
	}
	return cmp.Or(exact, f.symbolOrPattern(path+f.plurals.category(r)), f.symbolOrPattern(path+"other"))
}

// sign returns "-", "+" or "".
func (f *numberFormat) sign(d decimal) string {
	signless := d.isZero() || d.nonFiniteKind == "nan"
	switch {
	case f.signDisplay == "never", signless && (f.signDisplay == "exceptZero" || f.signDisplay == "negative"):
		return ""
	case d.negative:
		return "-"
	case f.signDisplay == "always", f.signDisplay == "exceptZero":
		return "+"
	}
	return ""
}

func (f *numberFormat) digitParts(r roundedNumber) (out formatParts) {
	if r.nonFiniteKind != "" {
		return singlePart(r.nonFiniteKind, f.symbolOrPattern(r.nonFiniteKind))
	}
	add := func(kind, value string) { out = append(out, formatPart{Type: kind, Value: value}) }
	integer, fraction := r.integerAndFraction(f.precision.minIntegerDigits, r.minFractionDigits)
	if f.primaryGroupSize > 0 && len(integer) >= f.primaryGroupSize+f.minGroupingDigits {
		for len(integer) > f.primaryGroupSize {
			n := (len(integer)-f.primaryGroupSize-1)%f.secondaryGroupSize + 1
			add("integer", f.localizeDigits(integer[:n]))
			add("group", f.groupSeparator)
			integer = integer[n:]
		}
	}
	add("integer", f.localizeDigits(integer))
	if fraction != "" {
		add("decimal", f.decimalSign)
		add("fraction", f.localizeDigits(fraction))
	}
	if f.showsExponent() {
		add("exponentSeparator", f.symbolOrPattern("exponential"))
		if r.exponent < 0 {
			out = append(out, splitPadding("exponentMinusSign", f.symbolOrPattern("minusSign"))...)
		}
		add("exponentInteger", f.localizeDigits(strconv.Itoa(max(r.exponent, -r.exponent))))
	}
	return out
}
