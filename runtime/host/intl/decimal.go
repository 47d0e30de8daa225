package intl

import (
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

// decimal is the exact number 0.digits × 10^pointPosition. Formats round decimal digits rather than binary fractions,
// so 1.005 rounds to 1.01, and BigInt values and numeric strings keep all their digits.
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
	if d.digits == "" || (scale >= 0 && increment == 1) {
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
	minIntegerDigits                                    int
	minFractionDigits, maxFractionDigits                int
	minSignificantDigits, maxSignificantDigits          int
	roundToFractionDigits, roundToSignificantDigits     bool
	roundingIncrement                                   int
	roundingMode, roundingPriority, trailingZeroDisplay string
}

// readDigitOptions implements SetNumberFormatDigitOptions of ECMA-402. The arguments are the defaults.
func readDigitOptions(o *optionReader, minFraction, maxFraction int, compact bool) digitOptions {
	p := digitOptions{
		minIntegerDigits:    o.intOption("minimumIntegerDigits", 1, 1, 21),
		roundingIncrement:   o.intOption("roundingIncrement", 1, 1, 5000),
		roundingMode:        o.enumOption("roundingMode", "halfExpand", "ceil", "floor", "expand", "trunc", "halfCeil", "halfFloor", "halfExpand", "halfTrunc", "halfEven"),
		roundingPriority:    o.enumOption("roundingPriority", "auto", "auto", "morePrecision", "lessPrecision"),
		trailingZeroDisplay: o.enumOption("trailingZeroDisplay", "auto", "auto", "stripIfInteger"),
	}
	if !slices.Contains([]int{1, 2, 5, 10, 20, 25, 50, 100, 200, 250, 500, 1000, 2000, 2500, 5000}, p.roundingIncrement) {
		o.recordError(rangeError("roundingIncrement value is out of range."))
	}
	if p.roundingIncrement != 1 {
		maxFraction = minFraction
	}
	hasFraction := o.has("minimumFractionDigits") || o.has("maximumFractionDigits")
	p.roundToSignificantDigits = p.roundingPriority != "auto" || o.has("minimumSignificantDigits") || o.has("maximumSignificantDigits")
	p.roundToFractionDigits = p.roundingPriority != "auto" || (!p.roundToSignificantDigits && (hasFraction || !compact))
	if p.roundToSignificantDigits {
		p.minSignificantDigits = o.intOption("minimumSignificantDigits", 1, 1, 21)
		p.maxSignificantDigits = o.intOption("maximumSignificantDigits", 21, p.minSignificantDigits, 21)
	}
	if p.roundToFractionDigits {
		minFraction = min(minFraction, o.intOption("maximumFractionDigits", math.MaxInt, 0, 100))
		p.minFractionDigits = o.intOption("minimumFractionDigits", minFraction, 0, 100)
		p.maxFractionDigits = o.intOption("maximumFractionDigits", max(maxFraction, p.minFractionDigits), p.minFractionDigits, 100)
	}
	if !p.roundToFractionDigits && !p.roundToSignificantDigits { // The default of compact notation: 1.2K, 12K, 123K.
		p.roundToFractionDigits, p.roundToSignificantDigits, p.minSignificantDigits, p.maxSignificantDigits, p.roundingPriority = true, true, 1, 2, "morePrecision"
	}
	if p.roundingIncrement != 1 && p.roundToSignificantDigits {
		o.recordError(typeError("roundingIncrement cannot be combined with rounding to significant digits"))
	} else if p.roundingIncrement != 1 && p.minFractionDigits != p.maxFractionDigits {
		o.recordError(rangeError("roundingIncrement requires minimumFractionDigits to equal maximumFractionDigits"))
	}

	o.addResolved("minimumIntegerDigits", p.minIntegerDigits)
	if p.roundToFractionDigits {
		o.addResolved("minimumFractionDigits", p.minFractionDigits)
		o.addResolved("maximumFractionDigits", p.maxFractionDigits)
	}
	if p.roundToSignificantDigits {
		o.addResolved("minimumSignificantDigits", p.minSignificantDigits)
		o.addResolved("maximumSignificantDigits", p.maxSignificantDigits)
	}
	return p
}

func (p digitOptions) addResolvedRounding(o *optionReader) {
	o.addResolved("roundingIncrement", p.roundingIncrement)
	o.addResolved("roundingMode", p.roundingMode)
	o.addResolved("roundingPriority", p.roundingPriority)
	o.addResolved("trailingZeroDisplay", p.trailingZeroDisplay)
}

// roundedNumber is a number as it is displayed.
type roundedNumber struct {
	decimal
	minFractionDigits int
	exponent          int // the power of ten that compact or scientific notation shows separately
}

func (p digitOptions) roundNumber(d decimal) (r roundedNumber) {
	significant := p.roundToSignificantDigits
	if p.roundToSignificantDigits && p.roundToFractionDigits {
		significantIsFiner := d.pointPosition-p.maxSignificantDigits <= -p.maxFractionDigits
		significant = significantIsFiner == (p.roundingPriority == "morePrecision")
	}
	if significant {
		r.decimal = d.round(d.pointPosition-p.maxSignificantDigits, 1, p.roundingMode)
		r.minFractionDigits = p.minSignificantDigits - r.pointPosition
	} else {
		r.decimal, r.minFractionDigits = d.round(-p.maxFractionDigits, p.roundingIncrement, p.roundingMode), p.minFractionDigits
	}
	if p.trailingZeroDisplay == "stripIfInteger" && len(r.digits) <= r.pointPosition {
		r.minFractionDigits = 0
	}
	return r
}
