package survive

import (
	"context"
	"net/http"
	"sync/atomic"
)

// statusKey is the context key of the variable in which statusRecorder stores a status code.
type statusKey struct{}

// lastStatusOf calls f and returns the HTTP status of the last admin request that f sent with the given context. The
// status is zero if that request got no response. The admin client's errors do not include the status.
func lastStatusOf(ctx context.Context, f func(context.Context) error) (status int, err error) {
	var last atomic.Int32
	err = f(context.WithValue(ctx, statusKey{}, &last))
	return int(last.Load()), err
}

// statusRecorder is a transport that records the status of each response for lastStatusOf.
type statusRecorder struct{ next http.RoundTripper }

func (s statusRecorder) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := s.next.RoundTrip(r)
	if last, ok := r.Context().Value(statusKey{}).(*atomic.Int32); ok {
		last.Store(0)
		if err == nil {
			last.Store(int32(resp.StatusCode))
		}
	}
	return resp, err
}
