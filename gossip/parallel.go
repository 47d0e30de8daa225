package gossip

import (
	goruntime "runtime"
	"sync"
)

// parallel runs f for 0 to n-1 on all processors, and inline when there is little to do. A panic of f is the caller's,
// who may set aside the record that caused it.
func parallel(n int, f func(i int)) {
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
