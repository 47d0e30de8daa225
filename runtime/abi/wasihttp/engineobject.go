package wasihttp

import (
	"context"
	"maps"
	"net/http"

	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// sendRequest begins each of the guest's HTTP requests, so that none bypasses the output gate of a Durable Object. received may
// be nil.
func (c *Call) sendRequest(ctx context.Context, r *http.Request, received outbound.ResponseHook) (*outbound.Sent, error) {
	if o := c.config.Object; o != nil {
		o.Gate.BeforeOutbound(true)
	}
	return c.config.Outbound.Send(ctx, r, received)
}

// outboundOps are the other operations that hand data to a transport, a dialer or a resolver, or close a connection. The value
// says whether they may begin a call, for which the output gate needs a proof of leadership.
var outboundOps = map[string]bool{
	"http.write": false, "http.end": false,
	"socket.connect": true, "socket.write": true, "socket.end": false, "socket.startTLS": false, "close": false,
	"websocket.connect": true, "dns.query": true,
}

// objectOps returns the operations that the instance of a Durable Object has besides or in place of hostOpTables.
func objectOps(o *mailbox.Object) hostcall.Ops {
	ops := maps.Clone(o.Ops)
	for name, op := range ops { // the object's storage must not keep what it has read from a lost commit
		ops[name] = asOutput(op)
	}
	for name, confirm := range outboundOps {
		for _, table := range hostOpTables {
			if op := table[name]; op != nil {
				ops[name] = func(c *hostcall.Call) (any, error) {
					o.Gate.BeforeOutbound(confirm)
					return op(c)
				}
			}
		}
	}
	return ops
}
