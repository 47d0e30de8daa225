package tariff

import (
	"math/big"
	"strings"
)

// Decimal is an exact number. It uses big.Rat because fixed-size decimal types hold only about 19 digits. The zero
// value is 0.
type Decimal struct{ rat *big.Rat }

func (d Decimal) toRat() *big.Rat {
	if d.rat == nil {
		return new(big.Rat)
	}
	return d.rat
}

// repeatingDecimalPlaces is the number of decimal places printed for a repeating decimal, such as a second as a
// fraction of a month.
const repeatingDecimalPlaces = 20

// String formats d exactly, unless it is a repeating decimal.
func (d Decimal) String() string {
	n, exact := d.toRat().FloatPrec()
	if !exact {
		n = repeatingDecimalPlaces
	}
	return d.toRat().FloatString(n)
}

// Round formats d with n decimal places, rounding halves away from zero.
func (d Decimal) Round(n int) string { return d.toRat().FloatString(n) }

// MarshalJSON returns d as a number.
func (d Decimal) MarshalJSON() ([]byte, error) { return []byte(d.String()), nil }

// stringWithPoint is like String but always includes a decimal point, so that CSV importers do not infer an
// integer column.
func (d Decimal) stringWithPoint() string {
	if s := d.String(); strings.Contains(s, ".") {
		return s
	}
	return d.String() + ".0"
}
