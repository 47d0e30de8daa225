package edgeproxy

import (
	"io"
	"strings"
)

// queueMessagePath is where external senders post to a queue. It follows the path of any of the function's routes and
// precedes the queue name.
const queueMessagePath = "/.well-known/perigee/queue/"

// serveQueueMessage handles a request from an external sender to a queue. It returns false if the function should
// handle the request instead.
func (v *requestState) serveQueueMessage() bool {
	_, name, ok := strings.Cut(v.clientRequest.URL.Path, queueMessagePath)
	if !ok || v.proxy.cfg.Messages == nil {
		return false
	}
	in := v.clientRequest.Clone(v.clientRequest.Context())
	in.Header.Set(headerClientRegion, string(v.meta.clientRegion)) // placement.callers applies to the delivery
	if v.isTraced() {
		v.trace.inject(in.Header)
	}
	in.Body = v.body.newReader(nil)
	resp := v.proxy.cfg.Messages(in, v.fn.Name, name)
	if resp == nil {
		return false
	}
	defer resp.Body.Close()
	v.receipt.Reason = ""
	for name, values := range resp.Header {
		v.response.Header()[name] = values
	}
	v.response.WriteHeader(resp.StatusCode)
	_, _ = io.Copy(&v.response, resp.Body) // the client may have disconnected
	return true
}
