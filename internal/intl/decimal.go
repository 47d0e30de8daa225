package intl

import (
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

// decimal is the exact number 0.digits × 10^point. Formats round decimal digits rather than binary fractions, so 1.005
// rounds to 1.01, and BigInt values and numeric strings keep all their digits.
type decimal struct {
	digits   string // has no leading or trailing zeros; empty for zero
	point    int
	negative bool
	special  string // "nan", "infinity" or ""
}

var decimalPattern = syntax(`[+-]?(\d*)\.?(\d*)(?:e([+-]?\d+))?`)

// parseDecimal reads a decimal number in JavaScript's syntax. Any other text is NaN.
func parseDecimal(text string) (decimal, error) {
	d := decimal{negative: strings.HasPrefix(text, "-")}
	if len(text) > maxDigits {
		return d, rangeError("cannot format a number with more than %d digits", maxDigits)
	}
	if strings.TrimPrefix(text, "-") == "Infinity" {
		d.special = "infinity"
		return d, nil
	}
	m := decimalPattern().FindStringSubmatch(strings.ToLower(text))
	if m == nil {
		return decimal{special: "nan"}, nil
	}
	exponent, _ := strconv.Atoi(m[3]) // Zero if absent, and saturated on overflow.
	if exponent < -maxDigits || exponent > maxDigits {
		return d, rangeError("cannot format a number with more than %d digits", maxDigits)
	}
	return d.withDigits(m[1]+m[2], exponent-len(m[2])), nil
}

// withDigits returns integer × 10^exponent, with the sign of d.
func (d decimal) withDigits(integer string, exponent int) decimal {
	integer = strings.TrimLeft(integer, "0")
	d.digits, d.point = strings.TrimRight(integer, "0"), len(integer)+exponent
	if d.digits == "" {
		d.point = 1
	}
	return d
}

func (d decimal) isZero() bool { return d.digits == "" && d.special == "" }

// shift multiplies by 10^n.
func (d decimal) shift(n int) decimal {
	if d.digits != "" {
		d.point += n
	}
	return d
}

// round rounds to a multiple of increment × 10^exponent.
func (d decimal) round(exponent, increment int, mode string) decimal {
	scale := d.point - len(d.digits) - exponent
	if d.digits == "" || scale >= 0 && increment == 1 {
		return d
	}
	value, _ := new(big.Int).SetString(d.digits+zeros(scale), 10)
	step, _ := new(big.Int).SetString(strconv.Itoa(increment)+zeros(-scale), 10)
	steps, remainder := value.QuoRem(value, step, new(big.Int))
	if remainder.Sign() == 0 {
		return d
	}
	var awayFromZero bool
	switch mode {
	case "expand", "halfExpand":
		awayFromZero = true
	case "ceil", "halfCeil":
		awayFromZero = !d.negative
	case "floor", "halfFloor":
		awayFromZero = d.negative
	case "halfEven":
		awayFromZero = steps.Bit(0) == 1
	}
	if side := remainder.Lsh(remainder, 1).Cmp(step); side != 0 && strings.HasPrefix(mode, "half") {
		awayFromZero = side > 0
	}
	if awayFromZero {
		steps.Add(steps, big.NewInt(1))
	}
	return d.withDigits(steps.Mul(steps, big.NewInt(int64(increment))).String(), exponent)
}

// split returns the digits before and after the decimal point, padded with zeros to the given lengths.
func (d decimal) split(minInteger, minFraction int) (integer, fraction string) {
	all := zeros(-d.point) + d.digits + zeros(d.point-len(d.digits))
	integer, fraction = all[:max(0, d.point)], all[max(0, d.point):]
	return zeros(minInteger-len(integer)) + integer, fraction + zeros(minFraction-len(fraction))
}

func zeros(n int) string { return strings.Repeat("0", max(0, n)) }

// precision holds the digit options that NumberFormat and PluralRules share.
type precision struct {
	minInteger                     int
	minFraction, maxFraction       int
	minSignificant, maxSignificant int
	byFraction, bySignificant      bool
	increment                      int
	mode, priority, trailingZeros  string
}

// readPrecision implements SetNumberFormatDigitOptions of ECMA-402. The arguments are the defaults.
func readPrecision(o *options, minFraction, maxFraction int, compact bool) precision {
	p := precision{
		minInteger:    o.integer("minimumIntegerDigits", 1, 1, 21),
		increment:     o.integer("roundingIncrement", 1, 1, 5000),
		mode:          o.oneOf("roundingMode", "halfExpand", "ceil", "floor", "expand", "trunc", "halfCeil", "halfFloor", "halfExpand", "halfTrunc", "halfEven"),
		priority:      o.oneOf("roundingPriority", "auto", "auto", "morePrecision", "lessPrecision"),
		trailingZeros: o.oneOf("trailingZeroDisplay", "auto", "auto", "stripIfInteger"),
	}
	if !slices.Contains([]int{1, 2, 5, 10, 20, 25, 50, 100, 200, 250, 500, 1000, 2000, 2500, 5000}, p.increment) {
		o.fail(rangeError("roundingIncrement value is out of range."))
	}
	if p.increment != 1 {
		maxFraction = minFraction
	}
	hasFraction := o.has("minimumFractionDigits") || o.has("maximumFractionDigits")
	p.bySignificant = p.priority != "auto" || o.has("minimumSignificantDigits") || o.has("maximumSignificantDigits")
	p.byFraction = p.priority != "auto" || !p.bySignificant && (hasFraction || !compact)
	if p.bySignificant {
		p.minSignificant = o.integer("minimumSignificantDigits", 1, 1, 21)
		p.maxSignificant = o.integer("maximumSignificantDigits", 21, p.minSignificant, 21)
	}
	if p.byFraction {
		minFraction = min(minFraction, o.integer("maximumFractionDigits", math.MaxInt, 0, 100))
		p.minFraction = o.integer("minimumFractionDigits", minFraction, 0, 100)
		p.maxFraction = o.integer("maximumFractionDigits", max(maxFraction, p.minFraction), p.minFraction, 100)
	}
	if !p.byFraction && !p.bySignificant { // The default of compact notation: 1.2K, 12K, 123K.
		p.byFraction, p.bySignificant, p.minSignificant, p.maxSignificant, p.priority = true, true, 1, 2, "morePrecision"
	}
	if p.increment != 1 && p.bySignificant {
		o.fail(typeError("roundingIncrement cannot be combined with rounding to significant digits"))
	} else if p.increment != 1 && p.minFraction != p.maxFraction {
		o.fail(rangeError("roundingIncrement requires minimumFractionDigits to equal maximumFractionDigits"))
	}

	o.report("minimumIntegerDigits", p.minInteger)
	if p.byFraction {
		o.report("minimumFractionDigits", p.minFraction)
		o.report("maximumFractionDigits", p.maxFraction)
	}
	if p.bySignificant {
		o.report("minimumSignificantDigits", p.minSignificant)
		o.report("maximumSignificantDigits", p.maxSignificant)
	}
	return p
}

func (p precision) reportRounding(o *options) {
	o.report("roundingIncrement", p.increment)
	o.report("roundingMode", p.mode)
	o.report("roundingPriority", p.priority)
	o.report("trailingZeroDisplay", p.trailingZeros)
}

// rounded is a number as it is displayed.
type rounded struct {
	decimal
	minFraction int
	exponent    int // the power of ten that compact or scientific notation shows separately
}

func (p precision) apply(d decimal) (r rounded) {
	significant := p.bySignificant
	if p.bySignificant && p.byFraction {
		significantIsFiner := d.point-p.maxSignificant <= -p.maxFraction
		significant = significantIsFiner == (p.priority == "morePrecision")
	}
	if significant {
		r.decimal = d.round(d.point-p.maxSignificant, 1, p.mode)
		r.minFraction = p.minSignificant - r.point
	} else {
		r.decimal, r.minFraction = d.round(-p.maxFraction, p.increment, p.mode), p.minFraction
	}
	if p.trailingZeros == "stripIfInteger" && len(r.digits) <= r.point {
		r.minFraction = 0
	}
	return r
}
