package gossip

import (
	"context"
	"sync"
)

// viewWatchers holds the channels that are notified of View updates.
type viewWatchers struct {
	mu  sync.Mutex // guards set; channels are sent to and closed only under it
	set map[chan struct{}]bool
}

// watch returns a channel with capacity 1, which is closed when ctx is done.
func (w *viewWatchers) watch(ctx context.Context) <-chan struct{} {
	ch := make(chan struct{}, 1)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.set == nil {
		w.set = map[chan struct{}]bool{}
	}
	w.set[ch] = true
	context.AfterFunc(ctx, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.set, ch)
		close(ch)
	})
	return ch
}

func (w *viewWatchers) signal() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for ch := range w.set {
		select {
		case ch <- struct{}{}:
		default: // a signal is already pending
		}
	}
}
