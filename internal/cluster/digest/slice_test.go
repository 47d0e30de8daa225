package digest

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/mutant"
)

func content(rng *rand.Rand, size int) []byte {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

func TestEachSliceVerifiesIndependently(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, size := range []int{1, 1024, SliceSize - 1, SliceSize, SliceSize + 1, 2 * SliceSize, 5*SliceSize + 77} {
		b := content(rng, size)
		tree, d, err := Tree(bytes.NewReader(b), int64(size))
		if err != nil || d != Sum(b) {
			t.Fatalf("size %d: the tree says %s, want %s: %v", size, d, Sum(b), err)
		}
		sealed := make([][]byte, SliceCount(int64(size)))
		for i := range sealed {
			at, n := SliceRange(int64(size), i)
			if sealed[i], err = SliceWithProof(b[at:at+n], tree, i); err != nil || len(sealed[i]) > MaxSliceWithProof {
				t.Fatalf("size %d, seal %d: %d bytes, %v", size, i, len(sealed[i]), err)
			}
		}
		for i, s := range sealed {
			at, n := SliceRange(int64(size), i)
			if got, err := VerifySlice(s, d, int64(size), i); err != nil || !bytes.Equal(got, b[at:at+n]) {
				t.Errorf("size %d, slice %d: %v", size, i, err)
			}
			for what, f := range map[string]func() ([]byte, error){
				"another place":   func() ([]byte, error) { return VerifySlice(s, d, int64(size), i+1) },
				"a place before":  func() ([]byte, error) { return VerifySlice(s, d, int64(size), i-1) },
				"another size":    func() ([]byte, error) { return VerifySlice(s, d, int64(size)+1, i) },
				"another content": func() ([]byte, error) { return VerifySlice(s, perigee.Digest{1}, int64(size), i) },
				"cut short":       func() ([]byte, error) { return VerifySlice(s[:len(s)-1], d, int64(size), i) },
				"more after it":   func() ([]byte, error) { return VerifySlice(append(bytes.Clone(s), 0), d, int64(size), i) },
				"nothing":         func() ([]byte, error) { return VerifySlice(nil, d, int64(size), i) },
			} {
				if _, err := f(); !errors.Is(err, ErrSliceMismatch) {
					t.Errorf("size %d, slice %d as %s: %v", size, i, what, err)
				}
			}
			for range 20 {
				bad := bytes.Clone(s)
				bad[rng.IntN(len(bad))] ^= 1 << rng.IntN(8)
				if _, err := VerifySlice(bad, d, int64(size), i); !errors.Is(err, ErrSliceMismatch) {
					t.Errorf("size %d, slice %d with a bit flipped: %v", size, i, err)
				}
			}
		}
	}
}

func TestTruncatedSliceFailsVerificationEvenIfOnlyZerosAreMissing(t *testing.T) {
	b := make([]byte, 3072)
	b[0] = 1
	tree, d, err := Tree(bytes.NewReader(b), int64(len(b)))
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := SliceWithProof(b, tree, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := VerifySlice(sealed[:len(sealed)-100], d, int64(len(b)), 0); !errors.Is(err, ErrSliceMismatch) {
		t.Errorf("cut: %v", err)
	}
}

// FuzzUnseal checks that no input other than the real slice passes verification.
func FuzzUnseal(f *testing.F) {
	const size = 2*SliceSize + 99
	b := content(rand.New(rand.NewPCG(3, 4)), size)
	tree, d, err := Tree(bytes.NewReader(b), size)
	if err != nil {
		f.Fatal(err)
	}
	for i := range SliceCount(size) {
		at, n := SliceRange(size, i)
		s, err := SliceWithProof(b[at:at+n], tree, i)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(s, i)
	}
	f.Add([]byte{}, -1)
	f.Fuzz(func(t *testing.T, sealed []byte, i int) {
		got, err := VerifySlice(sealed, d, size, i)
		if err != nil {
			return
		}
		if at, n := SliceRange(size, i); !bytes.Equal(got, b[at:at+n]) {
			t.Errorf("slice %d has other bytes", i)
		}
	})
}

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}
