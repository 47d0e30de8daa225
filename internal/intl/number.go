package intl

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/internal/intl/cldr"
)

// numberFormat implements Intl.NumberFormat.
type numberFormat struct {
	numbering
	precision precision
	plurals   pluralSet

	style, notation, signDisplay string
	currency                     string
	symbol                       string // the currency's symbol or code; empty if its name is spelled out
	unit, unitDisplay            string // unit is empty if the pattern itself shows a percent sign

	pattern            string // such as "¤#,##0.00;(¤#,##0.00)"
	compactPath        string // where the compact patterns are in the locale data
	decimalSign, group string
	firstGroup         int // digits in the group next to the decimal point; 0 disables grouping
	otherGroups        int
	minGrouping        int // digits that must precede the first group for it to be separated
}

var notations = []string{"standard", "scientific", "engineering", "compact"}

func newNumberFormat(l *locale, o *options) *numberFormat {
	f := &numberFormat{numbering: l.numbering(o), plurals: loadPlurals(l.tag, "cardinal")}
	f.pattern, f.decimalSign, f.group = f.get("decimal/standard"), f.get("decimal"), f.get("group")
	o.report("numberingSystem", f.name)
	f.style = o.reportOneOf("style", "decimal", "decimal", "percent", "currency", "unit")
	f.notation = o.oneOf("notation", "standard", notations...)
	compactDisplay := o.oneOf("compactDisplay", "short", "short", "long")
	f.compactPath = "decimal/" + compactDisplay
	f.readCurrency(o)
	f.readUnit(o)

	minFraction, maxFraction := 0, 3
	if f.style == "currency" && f.notation == "standard" {
		minFraction = lowDigits(cmp.Or(cldr.Supplemental().Get("currencyDigits", f.currency), "2"))
		maxFraction = minFraction
	} else if f.style == "percent" {
		maxFraction = 0
	}
	f.precision = readPrecision(o, minFraction, maxFraction, f.notation == "compact")
	f.readGrouping(o)
	o.report("notation", f.notation)
	if f.notation == "compact" {
		o.report("compactDisplay", compactDisplay)
	}
	f.signDisplay = o.reportOneOf("signDisplay", "auto", "auto", "never", "always", "exceptZero", "negative")
	f.precision.reportRounding(o)
	return f
}

func (f *numberFormat) readCurrency(o *options) {
	code := strings.ToUpper(o.matching("currency", currencyPattern))
	display := o.oneOf("currencyDisplay", "symbol", "code", "symbol", "narrowSymbol", "name")
	sign := o.oneOf("currencySign", "standard", "standard", "accounting")
	if f.style != "currency" {
		return
	}
	if code == "" {
		o.fail(typeError("Currency code is required with currency style."))
	}
	o.report("currency", code)
	o.report("currencyDisplay", display)
	o.report("currencySign", sign)
	own := func(key string) string { return f.locale.Get("currency", code, key) }
	f.currency = code
	f.decimalSign = cmp.Or(own("decimal"), f.get("currencyDecimal"), f.decimalSign)
	f.group = cmp.Or(own("group"), f.get("currencyGroup"), f.group)
	if display == "name" {
		return
	}
	f.symbol, f.pattern, f.compactPath = code, cmp.Or(own("pattern"), f.get("currency/"+sign)), "currency/short"
	if display != "code" {
		f.symbol = cmp.Or(own(display), own("symbol"), code)
	}
}

func (f *numberFormat) readUnit(o *options) {
	unit, given := o.values["unit"]
	display := o.oneOf("unitDisplay", "short", widths...)
	for _, simple := range strings.SplitN(unit, "-per-", 2) {
		if given && cldr.Supplemental().Get("unit", simple) == "" {
			o.fail(rangeError("Invalid unit argument for Intl.NumberFormat() '%.80s'", unit))
		}
	}
	switch f.style {
	case "percent":
		f.unit, f.unitDisplay = "percent", "short"
	case "unit":
		if !given {
			o.fail(typeError("Unit is required with unit style."))
		}
		f.unit, f.unitDisplay = unit, display
		o.report("unit", unit)
		o.report("unitDisplay", display)
	}
	if f.unit == "percent" && f.unitDisplay != "long" && f.notation != "compact" {
		f.unit, f.pattern = "", f.get("percent/standard")
	}
}

func (f *numberFormat) readGrouping(o *options) {
	grouping := "auto"
	if f.notation == "compact" {
		grouping = "min2"
	}
	switch grouping = o.oneOf("useGrouping", grouping, "auto", "always", "min2", "false"); grouping {
	case "false":
		o.report("useGrouping", false)
		return
	case "always":
		f.minGrouping = 1
	case "min2":
		f.minGrouping = 2
	default:
		f.minGrouping = lowDigits(f.locale.Get("number/minimumGroupingDigits"))
	}
	o.report("useGrouping", grouping)
	_, digits, _ := splitNumberPattern(f.pattern)
	integer, _, _ := strings.Cut(digits, ".")
	if groups := strings.Split(integer, ","); len(groups) > 1 {
		f.firstGroup, f.otherGroups = len(groups[len(groups)-1]), len(groups[1])
	}
}

// numberLayout is a formatted number without its unit or currency name. Ranges can share the affixes.
type numberLayout struct {
	prefix, digits, suffix parts
	category               string
}

func (f *numberFormat) format(d decimal) parts {
	n := f.layout(d, false)
	return f.withUnit(n.joined(), n.category)
}

func (f *numberFormat) formatRange(from, to decimal) parts {
	a, b := f.layout(from, false), f.layout(to, false)
	if slices.Equal(a.joined(), b.joined()) {
		return f.withUnit(f.layout(from, true).joined(), a.category).from("shared")
	}
	// Equal affixes are written once, unless they are a single character: "3–5 €" but "$3 – $5".
	var shared numberLayout
	affixLength := func() int { return utf8.RuneCountInString(a.prefix.String() + a.suffix.String()) }
	if slices.Equal(a.prefix, b.prefix) && slices.Equal(a.suffix, b.suffix) && affixLength() > 1 {
		shared = a
		a.prefix, a.suffix, b.prefix, b.suffix = nil, nil, nil, nil
	}
	pattern := f.get("range")
	if (affixLength() > 0 || f.showsExponent()) && !strings.Contains(pattern, " ") {
		pattern = substituteText(pattern, "{0} ", " {1}")
	}
	shared.digits = substitute(pattern, literal, a.joined().from("startRange"), b.joined().from("endRange"))
	return f.withUnit(shared.joined(), f.plurals.rangeCategory(a.category, b.category)).from("shared")
}

func (f *numberFormat) showsExponent() bool {
	return f.notation == "scientific" || f.notation == "engineering"
}

func (f *numberFormat) layout(d decimal, approximate bool) numberLayout {
	r := f.round(d)
	n := numberLayout{digits: f.digitParts(r), category: f.plurals.category(r)}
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
func (f *numberFormat) round(d decimal) rounded {
	if f.style == "percent" {
		d = d.shift(2)
	}
	if d.digits == "" {
		return f.precision.apply(d)
	}
	exponent := f.exponentFor(d.point - 1)
	r := f.precision.apply(d.shift(-exponent))
	if !r.isZero() && r.point+exponent > d.point { // Rounding added a digit: 999,999 is 1M, not 1000K.
		exponent = f.exponentFor(d.point)
		r = f.precision.apply(d.shift(-exponent))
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
			_, digits, _ := splitNumberPattern(f.get(path + "other"))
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
		path := f.compactPath + "/1" + zeros(m) + "/"
		if pattern := f.get(path + "other"); pattern == "0" {
			break
		} else if pattern != "" {
			return path, m
		}
	}
	return "", 0
}

func (f *numberFormat) compactPattern(r rounded) string {
	if f.notation != "compact" || r.exponent == 0 {
		return ""
	}
	path, _ := f.compactEntry(r.point - 1 + r.exponent)
	r.exponent = 0
	var exact string
	if r.digits == "1" && r.point == 1 && !r.negative {
		exact = f.get(path + "1")
	}
	return cmp.Or(exact, f.get(path+f.plurals.category(r)), f.get(path+"other"))
}

// sign returns "-", "+" or "".
func (f *numberFormat) sign(d decimal) string {
	signless := d.isZero() || d.special == "nan"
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

func (f *numberFormat) digitParts(r rounded) (out parts) {
	if r.special != "" {
		return single(r.special, f.get(r.special))
	}
	add := func(kind, value string) { out = append(out, part{Type: kind, Value: value}) }
	integer, fraction := r.split(f.precision.minInteger, r.minFraction)
	if f.firstGroup > 0 && len(integer) >= f.firstGroup+f.minGrouping {
		for len(integer) > f.firstGroup {
			n := (len(integer)-f.firstGroup-1)%f.otherGroups + 1
			add("integer", f.localize(integer[:n]))
			add("group", f.group)
			integer = integer[n:]
		}
	}
	add("integer", f.localize(integer))
	if fraction != "" {
		add("decimal", f.decimalSign)
		add("fraction", f.localize(fraction))
	}
	if f.showsExponent() {
		add("exponentSeparator", f.get("exponential"))
		if r.exponent < 0 {
			out = append(out, padded("exponentMinusSign", f.get("minusSign"))...)
		}
		add("exponentInteger", f.localize(strconv.Itoa(max(r.exponent, -r.exponent))))
	}
	return out
}
