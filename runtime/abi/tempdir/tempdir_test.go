package tempdir

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// TestRandomFileEditsGiveExpectedContentAndMemoryUse writes, truncates and extends a file at random offsets. It
// compares the file with a byte slice, and checks the memory accounting.
func TestRandomFileEditsGiveExpectedContentAndMemoryUse(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	taken := int64(0)
	d := &Dir{root: NewDir(), reserveMemory: func(n int64) bool {
		if taken+n > 10*chunkSize {
			return false
		}
		taken += n
		return true
	}}
	f := &Node{}
	if e := d.Add("tmp/f", f); e != nil {
		t.Fatal(e)
	}
	var want []byte
	for range 3000 {
		at := rnd.IntN(8 * chunkSize)
		switch rnd.IntN(3) {
		case 0:
			if at > len(want) {
				want = append(want, make([]byte, at-len(want))...)
			}
			want = want[:at]
			_ = d.Resize(f, int64(at))
		case 1:
			b := bytes.Repeat([]byte{byte(rnd.Uint32())}, rnd.IntN(chunkSize))
			if n, e := d.Write(f, b, int64(at)); n != len(b) || e != nil {
				t.Fatalf("write %d bytes at %d: %d, %v; %d taken", len(b), at, n, e, taken)
			}
			if end := at + len(b); end > len(want) {
				want = append(want, make([]byte, end-len(want))...)
			}
			copy(want[at:], b)
		default:
			got := make([]byte, rnd.IntN(2*chunkSize))
			n, _ := Named(f, "f").ReadAt(got, int64(at))
			if !bytes.Equal(got[:n], want[min(at, len(want)):min(at+len(got), len(want))]) {
				t.Fatalf("%d bytes at %d are not what was written", len(got), at)
			}
		}
		if f.size != int64(len(want)) {
			t.Fatalf("size %d, want %d", f.size, len(want))
		}
	}
	if e := d.Remove("tmp/f"); e != nil || len(f.chunks) > 0 || int64(d.freeReservedChunks+1)*chunkSize != taken {
		t.Errorf("removed: %v, %d chunks, %d spare of %d bytes", e, len(f.chunks), d.freeReservedChunks, taken)
	}
	if n, e := d.Write(&Node{}, make([]byte, 20*chunkSize), 0); n != 9*chunkSize || e != nil {
		t.Errorf("more than there is: %d bytes, %v", n, e)
	}
}
