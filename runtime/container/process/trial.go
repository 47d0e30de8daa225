package process

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee/runtime"
)

// Trial is an instance that gets no requests from clients. It shows whether a revision works with other variables.
type Trial struct{ pool *pool }

// Try starts an instance beside those of the loaded revision, with the errors of Load. The caller must close it.
func (e *Executor) Try(ctx context.Context, spec Spec) (*Trial, error) {
	t := &Trial{e.newPool(spec)}
	if err := t.pool.awaitReady(ctx); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// Invoke is like Executor.Invoke.
func (t *Trial) Invoke(ctx context.Context, w http.ResponseWriter, r *http.Request) (runtime.Usage, error) {
	return t.pool.invoke(ctx, w, r)
}

// Close stops the instance in the background.
func (t *Trial) Close() {
	t.pool.executor.mu.Lock()
	defer t.pool.executor.mu.Unlock()
	t.pool.closeLocked()
}
