package wasihttp

import (
	"maps"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// outboundOps are the operations that hand data to a transport or a dialer, or close a connection. The value says whether they
// may begin a call, for which the output gate needs a proof of leadership.
var outboundOps = map[string]bool{
	"http.fetch": true, "http.write": false, "http.end": false,
	"socket.connect": true, "socket.write": true, "socket.end": false, "socket.startTLS": false, "close": false,
	"websocket.connect": true,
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
