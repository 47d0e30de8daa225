package edgeproxy

import (
	"context"
	"sync"
)

// drainGate counts operations in progress so that a drain can wait for them.
type drainGate struct {
	mu     sync.Mutex // guards all below
	n      int
	closed bool
	empty  chan struct{} // made by close; closed when n is 0
}

// enter registers an operation. It returns false if the gate is closed.
func (g *drainGate) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.n++
	return true
}

func (g *drainGate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.n--; g.closed && g.n == 0 {
		close(g.empty)
	}
}

// close rejects new operations. It may be called more than once.
func (g *drainGate) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return
	}
	g.closed, g.empty = true, make(chan struct{})
	if g.n == 0 {
		close(g.empty)
	}
}

// wait blocks until all operations have finished. It must be called after close.
func (g *drainGate) wait(ctx context.Context) error {
	select {
	case <-g.empty:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
