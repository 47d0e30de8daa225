package object

import "testing"

func TestOnlyClassesWithLargeWritesArePaced(t *testing.T) {
	t.Parallel()
	p := pacer{writes: &writeAverage{}}
	paced := func(calls int, bytes int64) (n int) {
		for range calls {
			if p.Paced() {
				n++
			}
			p.Taken()
			p.writes.addWrite(bytes)
		}
		return n
	}
	if n := paced(1000, 32<<10); n > 0 {
		t.Errorf("%d calls with small writes were paced", n)
	}
	if n, average := paced(100, 1e6), p.writes.bytes.Load(); n != 99 || average < 0.99e6 || average > 1.01e6 {
		t.Errorf("%d of 100 calls with 1 MB were paced, and each counts as %d bytes", n, average)
	}
	p.writes.addWrite(1 << 30)
	if n := paced(1000, 0); n > 20 {
		t.Errorf("%d reads were paced after one huge write", n)
	}
}
