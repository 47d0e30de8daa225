package edgeproxy

import (
	"context"
	"sync"
)

// drainGate counts operations in progress so that a drain can wait for them.
type drainGate struct {
	mu         sync.Mutex // guards all below
	inProgress int
	closed     bool
	drained    chan struct{} // created by close; closed when no operation is in progress
}

// enter registers an operation. It returns false if the gate is closed.
func (g *drainGate) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.inProgress++
	return true
}

func (g *drainGate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inProgress--
	if g.closed && g.inProgress == 0 {
		close(g.drained)
	}
}

// close rejects new operations. It may be called more than once.
func (g *drainGate) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return
	}
	g.closed, g.drained = true, make(chan struct{})
	if g.inProgress == 0 {
		close(g.drained)
	}
}

// wait blocks until all operations have finished. It must be called after close.
func (g *drainGate) wait(ctx context.Context) error {
	select {
	case <-g.drained:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
