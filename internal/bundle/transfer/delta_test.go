package transfer

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
)

func random(seed byte, size int) []byte {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(b)
	return b
}

func encode(t testing.TB, target []byte, start int, bases ...[]byte) []byte {
	t.Helper()
	var indexes []Index
	for _, base := range bases {
		index, err := NewIndex(t.Context(), bytes.NewReader(base), int64(len(target)))
		if err != nil {
			t.Fatal(err)
		}
		indexes = append(indexes, index)
	}

	var wire bytes.Buffer
	d, err := Compare(t.Context(), bytes.NewReader(target), int64(start), int64(len(target)), indexes...)
	if err == nil {
		err = d.Encode(&wire)
	}
	if err != nil {
		t.Fatal(err)
	}
	return wire.Bytes()
}

func apply(wire []byte, length int, bases ...[]byte) ([]byte, error) {
	var files []io.ReaderAt
	for _, base := range bases {
		files = append(files, bytes.NewReader(base))
	}
	r, err := NewDifferenceReader(bytes.NewReader(wire), int64(length), files...)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

func compress(b []byte, window int) []byte {
	var wire bytes.Buffer
	w, _ := zstd.NewWriter(&wire, zstd.WithWindowSize(window), zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	w.Write(b)
	w.Flush() // otherwise, a short frame states its size instead of the window
	w.Close()
	return wire.Bytes()
}

func marshal(ops ...operation) []byte {
	b, _ := binary.Append(nil, binary.BigEndian, ops)
	return b
}

func TestDifferenceHasOnlyTheChangedBytes(t *testing.T) {
	a, b := random(1, 1<<20), random(2, 1<<20)
	for _, tt := range []struct {
		name        string
		target      []byte
		start, most int
		bases       [][]byte
	}{
		{"unchanged", a, 0, 100, [][]byte{a}},
		{"insertion", slices.Concat(a[:5000], []byte("new"), a[5000:]), 0, 20_000, [][]byte{a}},
		{"two bases", slices.Concat(b, a), 0, 20_000, [][]byte{a, b}},
		{"no base", slices.Concat(a, b), 0, 2<<20 + 1000, nil},
		{"text", bytes.Repeat([]byte("text "), 1<<20), 0, 5000, nil},
		{"zeros", make([]byte, 16<<20-1), 0, 5000, [][]byte{make([]byte, 1<<20)}},
		{"resumed", a, 1_000_000, 50_000, nil},
		{"complete", a, len(a), 100, nil},
	} {
		wire := encode(t, tt.target, tt.start, tt.bases...)
		got, err := apply(wire, len(tt.target)-tt.start, tt.bases...)
		if err != nil || !bytes.Equal(got, tt.target[tt.start:]) || len(wire) > tt.most {
			t.Errorf("%s: rebuilt %d bytes from %d, want the target from at most %d: %v", tt.name, len(got), len(wire), tt.most, err)
		}
	}
}

func TestDamagedDifferenceIsRefused(t *testing.T) {
	const size = 1 << 16
	base, whole := random(1, size), operation{1, 0, size}
	wire := func(ops ...operation) []byte { return compress(marshal(ops...), windowSize) }
	skippedFrame := []byte("\x50\x2a\x4d\x18\x00\x00\x00\x00")

	for _, tt := range []struct {
		name, want string
		wire       []byte
	}{
		{"empty", "unexpected EOF", nil},
		{"too short", "unexpected EOF", wire(operation{1, 0, 1})},
		{"too long", "0 remain", wire(whole, whole)},
		{"empty operation", "has 0 bytes", wire(operation{1, 0, 0})},
		{"missing literal", "unexpected EOF", wire(operation{0, 0, size})},
		{"beyond the base", "unexpected EOF", wire(operation{1, 1, size})},
		{"unknown base", "no base 2", wire(operation{2, 0, size})},
		{"tiny operations", "too many", wire(slices.Repeat([]operation{{1, 0, 1}}, size)...)},
		{"large window", "exceed", compress(marshal(whole), 4*windowSize)},
		{"padding", "unexpected EOF", append(bytes.Repeat(skippedFrame, size), wire(whole)...)},
	} {
		if got, err := apply(tt.wire, size, base); err == nil || !strings.Contains(err.Error(), tt.want) || len(got) > size {
			t.Errorf("%s: got %d bytes and %v, want %q", tt.name, len(got), err, tt.want)
		}
	}
}

func FuzzReader(f *testing.F) {
	base := random(1, 100)
	ops := append(marshal(operation{1, 3, 97}, operation{0, 0, 3}), "new"...)
	f.Add(ops, true)
	f.Add(compress(ops, 1024), false)

	f.Fuzz(func(t *testing.T, wire []byte, isPlain bool) {
		if isPlain {
			wire = compress(wire, 1024)
		}
		if got, err := apply(wire, len(base), base); len(got) > len(base) || (err == nil && len(got) < len(base)) {
			t.Fatalf("got %d of %d bytes: %v", len(got), len(base), err)
		}
	})
}

func FuzzIndex(f *testing.F) {
	target := bytes.NewReader(random(1, 5000))
	index, _ := NewIndex(f.Context(), target, target.Size())
	f.Add([]byte(index))
	f.Add([]byte(index[1:]))

	f.Fuzz(func(t *testing.T, index []byte) {
		d, err := Compare(t.Context(), target, 0, target.Size(), index)
		if err != nil {
			return
		}
		var length int64
		for _, op := range d.operations {
			length += int64(op.Length)
		}
		if length != target.Size() {
			t.Fatalf("the operations have %d of %d bytes", length, target.Size())
		}
	})
}
