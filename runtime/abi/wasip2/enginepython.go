package wasip2

import (
	"slices"

	"github.com/perigee-edge/perigee/internal/hostcall"
	"github.com/perigee-edge/perigee/runtime/abi/socket"
)

// HostExchangeImport is the Python engine's form of HostCallImport. Python code cannot address linear memory, so it
// passes whole frames as lists.
const HostExchangeImport = hostCallInterface + ".exchange"

// exchangeHostCallFrames implements exchange(request frame) and returns the reply frame.
func exchangeHostCallFrames(c *Call, p []uint64) {
	if c.hostCalls == nil {
		c.hostCalls = &hostCallState{session: c.newSession()}
	}
	putList(c, p[2], c.hostCalls.session.Call(c.Room(c.mod, uint32(p[0]), uint32(p[1]))))
}

// socketsChanged implements sockets.changed(). Its event occurs when any wasi:sockets connection of the request has
// finished connecting, or has become readable or writable. The C library hides the pollables of its sockets, so an
// event loop waits for this event and then calls select.
func socketsChanged(c *Call, call *hostcall.Call) (any, error) {
	call.Charge(len(c.handles))
	var before []socketState
	for _, r := range c.handles {
		if s, ok := r.(*tcpSocket); ok && s.socket != nil {
			before = append(before, stateOfSocket(s.socket))
		}
	}
	wake := make(<-chan struct{})
	if len(before) > 0 {
		wake = before[0].socket.Wake() // All sockets of a request share this channel.
	}
	return hostcall.Event(func() <-chan struct{} {
		if slices.ContainsFunc(before, func(s socketState) bool { return s != stateOfSocket(s.socket) }) {
			return nil
		}
		return wake
	}), nil
}

type socketState struct {
	socket                              *socket.Socket
	connectFinished, readable, writable bool
}

func stateOfSocket(s *socket.Socket) socketState {
	state := socketState{socket: s}
	state.connectFinished, _ = s.Settled()
	_, state.readable = s.Readable()
	_, state.writable = s.Writable()
	return state
}
