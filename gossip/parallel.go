package gossip

import (
	goruntime "runtime"
	"sync"
)

// parallelFor calls f for 0 to n-1 on all CPUs, or inline if n is small. It propagates a panic to the caller, which may
// quarantine the offending record.
func parallelFor(n int, f func(i int)) {
	workers := min(goruntime.GOMAXPROCS(0), n/8)
	if workers < 2 {
		for i := range n {
			f(i)
		}
		return
	}
	var wg sync.WaitGroup
	panics := make([]any, workers)
	for w := range workers {
		wg.Go(func() {
			defer func() { panics[w] = recover() }()
			for i := w; i < n; i += workers {
				f(i)
			}
		})
	}
	wg.Wait()
	for _, why := range panics {
		if why != nil {
			panic(why)
		}
	}
}
