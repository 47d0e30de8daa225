package worker

import (
	"context"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/internal/sys/scope"
)

// gateRequest waits until a guest's request may leave, and returns one whose streamed body waits too.
func gateRequest(r *http.Request) (*http.Request, error) {
	ctx := r.Context()
	s := scope.From(ctx)
	if err := s.AwaitOutput(ctx); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	if s != nil && r.Body != nil && r.Body != http.NoBody && r.GetBody == nil {
		r = r.WithContext(ctx)
		r.Body = gatedBody{r.Body, s, ctx}
	}
	return r, nil
}

type gatedBody struct {
	io.ReadCloser
	scope *scope.Scope
	ctx   context.Context
}

func (b gatedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err := b.scope.AwaitOutput(b.ctx); err != nil {
		return 0, err
	}
	return n, err
}
