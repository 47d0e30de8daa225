// Package stats computes quantiles for tests and benchmarks. Its functions accept unsorted input, do not modify it,
// and return zero if it is empty.
package stats

import (
	"cmp"
	"math"
	"slices"
)

// Median returns the middle value, or the higher of the two middle values.
func Median[T cmp.Ordered](values []T) T { return Quantile(values, 0.5) }

// Quantile returns the q-quantile. On a boundary it takes the higher value, so the p99 of 100 values is the maximum.
func Quantile[T cmp.Ordered](values []T, q float64) T {
	return nthSmallest(values, int(q*float64(len(values))))
}

// NearestRank is like Quantile but takes the lower value on a boundary, so the p99 of 100 values ignores one outlier.
func NearestRank[T cmp.Ordered](values []T, q float64) T {
	return nthSmallest(values, int(math.Ceil(q*float64(len(values))))-1)
}

func nthSmallest[T cmp.Ordered](values []T, n int) (zero T) {
	if len(values) == 0 {
		return zero
	}
	return slices.Sorted(slices.Values(values))[max(0, min(n, len(values)-1))]
}
