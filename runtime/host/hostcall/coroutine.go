package hostcall

import "iter"

// coroutine runs a sequence in turns with its caller.
type coroutine[V any] struct {
	resume   chan bool // false tells the sequence to stop
	values   chan V    // closed when the sequence has returned
	panicked any
	done     bool
}

// pull is like iter.Pull, but its caller may lock or unlock its thread between two calls, which is fatal with iter.Pull.
// The CPU limit locks a guest's goroutine in the middle of a request.
func pull[V any](seq iter.Seq[V]) (next func() (V, bool), stop func()) {
	c := &coroutine[V]{resume: make(chan bool), values: make(chan V)}
	go c.run(seq)
	return func() (V, bool) { return c.step(true) }, func() { c.step(false) }
}

func (c *coroutine[V]) run(seq iter.Seq[V]) {
	defer close(c.values)
	defer func() { c.panicked = recover() }()
	if wanted := <-c.resume; wanted {
		seq(func(v V) bool {
			if wanted {
				c.values <- v
				wanted = <-c.resume
			}
			return wanted
		})
	}
}

// step lets the sequence run until it yields or returns, and passes its panic on to the caller.
func (c *coroutine[V]) step(wanted bool) (v V, ok bool) {
	if c.done {
		return v, false
	}
	c.resume <- wanted
	v, ok = <-c.values
	if c.done = !ok; c.done && c.panicked != nil {
		panic(c.panicked)
	}
	return v, ok
}
