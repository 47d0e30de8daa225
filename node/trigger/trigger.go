// Package trigger contains the code that schedules, queues and events share: supervising one goroutine per
// trigger, and sending a trigger's request to its function.
package trigger

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/flow"
)

// Serve runs a request in a function. escaped is the escaped path, relative to the function's first route.
type Serve func(w http.ResponseWriter, r *http.Request, function, escaped string)

// maxResponseBodyBytes is the number of response bytes that an Answer keeps.
const maxResponseBodyBytes = 1 << 20

// Post sends the request of a trigger of the given kind. It returns an error if there was no complete response.
// Status is then 0 if ctx was canceled, 400 if the path is invalid, and otherwise 502.
func Post(ctx context.Context, serve Serve, function, path, kind string, header http.Header, body []byte) (a *flow.Recorder, err error) {
	a = &flow.Recorder{MaxBody: maxResponseBodyBytes}
	if ctx.Err() != nil {
		return a, context.Cause(ctx)
	}
	path = (&url.URL{Path: path}).EscapedPath()
	r, err := http.NewRequestWithContext(perigee.WithTrigger(ctx, kind), http.MethodPost, "http://perigee"+path, bytes.NewReader(body))
	if err != nil {
		a.Status = http.StatusBadRequest
		return a, err
	}
	maps.Copy(r.Header, header)
	defer func() {
		p := recover()
		switch {
		case ctx.Err() != nil:
			a.Status, err = 0, context.Cause(ctx)
		case p == http.ErrAbortHandler:
			a.Status, err = http.StatusBadGateway, fmt.Errorf("the response was aborted")
		case p != nil:
			a.Status, err = http.StatusBadGateway, fmt.Errorf("panic: %v", p)
		}
	}()
	serve(a, r, function, path)
	a.Status = cmp.Or(a.Status, http.StatusOK)
	return a, nil
}
