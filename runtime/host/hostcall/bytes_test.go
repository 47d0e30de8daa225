package hostcall

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestIndexAgreesWithPackageBytes(t *testing.T) {
	g, random := newGuest(t), rand.New(rand.NewPCG(1, 2))
	text := func(maxLength int) []byte { // mostly zeros, so that prefixes often match
		b := make([]byte, random.IntN(maxLength))
		for i := range b {
			b[i] = byte(random.IntN(80) / 79)
		}
		return b
	}
	for range 2000 {
		haystack, needle := text(400), text(130)
		for last, want := range map[bool]int{false: bytes.Index(haystack, needle), true: bytes.LastIndex(haystack, needle)} {
			if got := g.must("bytes.index", haystack, needle, last); got != want {
				t.Fatalf("%x in %x, last %v: got %v, want %d", needle, haystack, last, got, want)
			}
		}
	}
}

func TestIndexChargesForEachComparison(t *testing.T) {
	haystack, needle := make([]byte, 2<<20), append(make([]byte, 1<<20), 1)
	for _, last := range []bool{false, true} {
		g := newGuest(t)
		g.fuel = 20_000_000
		if got := g.try("bytes.index", haystack, needle, last); got != errOutOfFuel {
			t.Errorf("last %v: got %v, want the end of the fuel", last, got)
		}
	}
}
