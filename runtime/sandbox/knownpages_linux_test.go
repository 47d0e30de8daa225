package sandbox

import (
	"bytes"
	"math/rand/v2"
	"os"
	"testing"
)

// Most resets follow writes to pages that are private already. The others follow a first write to a page of the image, to
// a zero page that was read before, or by the kernel.
func TestResetWithoutScanMissesNoWrittenPage(t *testing.T) {
	tracker, err := openDirtyPageTracker()
	if err != nil || !tracker.countsFaults {
		t.Skipf("needs kernel support: dirty page tracking (%v)", err)
	}
	defer tracker.close()
	want := append(bytes.Repeat([]byte{1}, 8*pageBytes), make([]byte, 8*pageBytes)...)
	img, err := newImage(want, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer img.close()
	m, err := newLinearMemory(1<<26, 0, func(int64) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	defer m.release()
	if err := m.space.load(img); err != nil {
		t.Fatal(err)
	}
	got, random := m.Reallocate(uint64(len(want))), rand.New(rand.NewPCG(1, 2))
	device, err := os.Open("/dev/urandom")
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	var known knownPages
	var at, withoutScan int
	for turn := range 2000 {
		if turn%10 == 0 {
			at = random.IntN(len(got) - 8)
		}
		if random.IntN(2) == 0 {
			got[at] = 0xaa
		} else if _, err := device.Read(got[at : at+8]); err != nil {
			t.Fatal(err)
		}
		if _, err := tracker.restore(got, img, &known); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("turn %d: the write at %d remains (%v)", turn, at, err)
		}
		if known.misses == 0 {
			withoutScan++
		}
	}
	if withoutScan == 0 {
		t.Error("every reset has scanned the memory")
	}
}
