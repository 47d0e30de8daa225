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
	digits        string // has no leading or trailing zeros; empty for zero
	pointPosition int
	negative      bool
	nonFiniteKind string // "nan", "infinity" or ""
}

var decimalPattern = lazyFullMatchRegexp(`[+-]?(\d*)\.?(\d*)(?:e([+-]?\d+))?`)

// parseDecimal reads a decimal number in JavaScript's syntax. Any other text is NaN.
func parseDecimal(text string) (decimal, error) {
	d := decimal{negative: strings.HasPrefix(text, "-")}
	if len(text) > maxDigits {
		return d, rangeError("cannot format a number with more than %d digits", maxDigits)
	}
	if strings.TrimPrefix(text, "-") == "Infinity" {
		d.nonFiniteKind = "infinity"
		return d, nil
	}
	m := decimalPattern().FindStringSubmatch(strings.ToLower(text))
	if m == nil {
		return decimal{nonFiniteKind: "nan"}, nil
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
	d.digits, d.pointPosition = strings.TrimRight(integer, "0"), len(integer)+exponent
	if d.digits == "" {
		d.pointPosition = 1
	}
	return d
}

func (d decimal) isZero() bool { return d.digits == "" && d.nonFiniteKind == "" }

// scaleByPowerOfTen multiplies by 10^n.
func (d decimal) scaleByPowerOfTen(n int) decimal {
	if d.digits != "" {
		d.pointPosition += n
	}
	return d
}

// round rounds to a multiple of increment × 10^exponent.
func (d decimal) round(exponent, increment int, mode string) decimal {
	scale := d.pointPosition - len(d.digits) - exponent
	if d.digits == "" || scale >= 0 && increment == 1 {
		return d
	}
	value, _ := new(big.Int).SetString(d.digits+zeroDigits(scale), 10)
	step, _ := new(big.Int).SetString(strconv.Itoa(increment)+zeroDigits(-scale), 10)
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

// integerAndFraction returns the digits before and after the decimal point, padded with zeros to the given lengths.
func (d decimal) integerAndFraction(minInteger, minFraction int) (integer, fraction string) {
	all := zeroDigits(-d.pointPosition) + d.digits + zeroDigits(d.pointPosition-len(d.digits))
	integer, fraction = all[:max(0, d.pointPosition)], all[max(0, d.pointPosition):]
	return zeroDigits(minInteger-len(integer)) + integer, fraction + zeroDigits(minFraction-len(fraction))
}

func zeroDigits(n int) string { return strings.Repeat("0", max(0, n)) }

// digitOptions holds the digit options that NumberFormat and PluralRules share.
type digitOptions struct {
	minInteger                     int
	minFraction, maxFraction       int
	minSignificant, maxSignificant int
	byFraction, bySignificant      bool
	increment                      int
	mode, priority, trailingZeros  string
}

// readDigitOptions implements SetNumberFormatDigitOptions of ECMA-402. The arguments are the defaults.
func readDigitOptions(o *optionReader, minFraction, maxFraction int, compact bool) digitOptions {
	p := digitOptions{
		minInteger:    o.intOption("minimumIntegerDigits", 1, 1, 21),
		increment:     o.intOption("roundingIncrement", 1, 1, 5000),
		mode:          o.enumOption("roundingMode", "halfExpand", "ceil", "floor", "expand", "trunc", "halfCeil", "halfFloor", "halfExpand", "halfTrunc", "halfEven"),
		priority:      o.enumOption("roundingPriority", "auto", "auto", "morePrecision", "lessPrecision"),
		trailingZeros: o.enumOption("trailingZeroDisplay", "auto", "auto", "stripIfInteger"),
	}
	if !slices.Contains([]int{1, 2, 5, 10, 20, 25, 50, 100, 200, 250, 500, 1000, 2000, 2500, 5000}, p.increment) {
		o.recordError(rangeError("roundingIncrement value is out of range."))
	}
	if p.increment != 1 {
		maxFraction = minFraction
	}
	hasFraction := o.has("minimumFractionDigits") || o.has("maximumFractionDigits")
	p.bySignificant = p.priority != "auto" || o.has("minimumSignificantDigits") || o.has("maximumSignificantDigits")
	p.byFraction = p.priority != "auto" || !p.bySignificant && (hasFraction || !compact)
	if p.bySignificant {
		p.minSignificant = o.intOption("minimumSignificantDigits", 1, 1, 21)
		p.maxSignificant = o.intOption("maximumSignificantDigits", 21, p.minSignificant, 21)
	}
	if p.byFraction {
		minFraction = min(minFraction, o.intOption("maximumFractionDigits", math.MaxInt, 0, 100))
		p.minFraction = o.intOption("minimumFractionDigits", minFraction, 0, 100)
		p.maxFraction = o.intOption("maximumFractionDigits", max(maxFraction, p.minFraction), p.minFraction, 100)
	}
	if !p.byFraction && !p.bySignificant { // The default of compact notation: 1.2K, 12K, 123K.
		p.byFraction, p.bySignificant, p.minSignificant, p.maxSignificant, p.priority = true, true, 1, 2, "morePrecision"
	}
	if p.increment != 1 && p.bySignificant {
		o.recordError(typeError("roundingIncrement cannot be combined with rounding to significant digits"))
	} else if p.increment != 1 && p.minFraction != p.maxFraction {
		o.recordError(rangeError("roundingIncrement requires minimumFractionDigits to equal maximumFractionDigits"))
	}

	o.addResolved("minimumIntegerDigits", p.minInteger)
	if p.byFraction {
		o.addResolved("minimumFractionDigits", p.minFraction)
		o.addResolved("maximumFractionDigits", p.maxFraction)
	}
	if p.bySignificant {
		o.addResolved("minimumSignificantDigits", p.minSignificant)
		o.addResolved("maximumSignificantDigits", p.maxSignificant)
	}
	return p
}

func (p digitOptions) reportRounding(o *optionReader) {
	o.addResolved("roundingIncrement", p.increment)
	o.addResolved("roundingMode", p.mode)
	o.addResolved("roundingPriority", p.priority)
	o.addResolved("trailingZeroDisplay", p.trailingZeros)
}

// roundedNumber is a number as it is displayed.
type roundedNumber struct {
	decimal
	minFraction int
	exponent    int // the power of ten that compact or scientific notation shows separately
}

func (p digitOptions) roundNumber(d decimal) (r roundedNumber) {
	significant := p.bySignificant
	if p.bySignificant && p.byFraction {
		significantIsFiner := d.pointPosition-p.maxSignificant <= -p.maxFraction
		significant = significantIsFiner == (p.priority == "morePrecision")
	}
	if significant {
		r.decimal = d.round(d.pointPosition-p.maxSignificant, 1, p.mode)
		r.minFraction = p.minSignificant - r.pointPosition
	} else {
		r.decimal, r.minFraction = d.round(-p.maxFraction, p.increment, p.mode), p.minFraction
	}
	if p.trailingZeros == "stripIfInteger" && len(r.digits) <= r.pointPosition {
		r.minFraction = 0
	}
	return r
}
