package edgeproxy

import (
	"io"
	"strings"
)

// messagePath is where others send messages to a function's queue: behind the path of any of its routes, and before the
// name of the queue.
const messagePath = "/.well-known/perigee/queue/"

// answerMessage takes a message for a queue to which others may send; else the function may answer.
func (v *visit) answerMessage() bool {
	_, name, ok := strings.Cut(v.in.URL.Path, messagePath)
	if !ok || v.proxy.cfg.Messages == nil {
		return false
	}
	in := v.in.Clone(v.in.Context())
	in.Header.Set(headerClientRegion, string(v.facts.region)) // placement.callers applies to the delivery
	in.Body = v.body.view()
	resp := v.proxy.cfg.Messages(in, v.fn.Name, name)
	if resp == nil {
		return false
	}
	defer resp.Body.Close()
	v.receipt.Reason = ""
	for name, values := range resp.Header {
		v.answer.Header()[name] = values
	}
	v.answer.WriteHeader(resp.StatusCode)
	_, _ = io.Copy(&v.answer, resp.Body) // a client that is gone is told nothing
	return true
}
