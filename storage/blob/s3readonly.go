package blob

import (
	"net/http"
)

var errReadOnly = &Error{http.StatusForbidden, codeUnavailable, "a cluster from `perigee restore --drill` does not write to S3"}

// readOnlyTransport enforces S3Config.ReadOnly below all callers, including upkeep.
type readOnlyTransport struct{ next http.RoundTripper }

func (t readOnlyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return t.next.RoundTrip(r)
	}
	if r.Body != nil {
		r.Body.Close()
	}
	return nil, errReadOnly
}
