package wasihttp

import (
	"log/slog"
	"slices"

	"github.com/perigee-edge/perigee/runtime/wasm/component"
)

const tcpMethod = "[method]tcp-socket."

// wasi3SocketErrors maps the error codes of wasi:sockets 0.2 to those of 0.3.
var wasi3SocketErrors = map[byte]byte{
	socketErrAccessDenied:      0,
	socketErrNotSupported:      1,
	socketErrInvalidArgument:   2,
	socketErrNewSocketLimit:    3, // out-of-memory
	socketErrTimeout:           4,
	socketErrInvalidState:      5,
	socketErrConnectionRefused: 9,
	socketErrConnectionReset:   11,
}

// wasi3SocketFunctions implements wasi:sockets/types 0.3. As in 0.2, there are only outgoing TCP connections.
var wasi3SocketFunctions = slices.Concat(
	inherit(tcpFunctions, tcpMethod,
		"get-local-address", "get-remote-address", "get-is-listening", "get-address-family", "set-listen-backlog-size",
		"get-keep-alive-enabled", "set-keep-alive-enabled", "get-keep-alive-idle-time", "set-keep-alive-idle-time",
		"get-keep-alive-interval", "set-keep-alive-interval", "get-keep-alive-count", "set-keep-alive-count",
		"get-hop-limit", "set-hop-limit", "get-receive-buffer-size", "set-receive-buffer-size",
		"get-send-buffer-size", "set-send-buffer-size"),
	[]hostFunction{
		{"[static]tcp-socket.create", "ii:", func(c *Call, p []uint64) {
			if c.config.Connect == nil {
				c.putWASI3SocketResult(p[1], socketErrAccessDenied)
				return
			}
			createTCPSocket(c, p)
		}},
		{tcpMethod + "connect", "iiiiiiiiiiiiii:", func(c *Call, p []uint64) { c.runSubtask(c.connectOperation(p, p[13])) }},
		{component.AsyncPrefix + tcpMethod + "connect", "ii:i", func(c *Call, p []uint64) {
			p[0] = c.startSubtask(c.connectOperation(c.loadConnectParams(p[0]), p[1]))
		}},
		{tcpMethod + "send", "ii:i", sendToSocket},
		{tcpMethod + "receive", "ii:", receiveFromSocket},
		{"[resource-drop]tcp-socket", "i:", dropResource},

		{tcpMethod + "bind", "iiiiiiiiiiiiii:", rejectWASI3SocketCall},
		{tcpMethod + "listen", "ii:", rejectWASI3SocketCall},
		{"[static]udp-socket.create", "ii:", rejectWASI3SocketCall},
	},
)

func rejectWASI3SocketCall(c *Call, p []uint64) {
	c.putWASI3SocketResult(p[len(p)-1], socketErrNotSupported)
}

// putWASI3SocketResult writes the result for socketOK or an error code of WASI 0.2.
func (c *Call) putWASI3SocketResult(at uint64, code byte) {
	c.putUint8(at, 0)
	if code != socketOK {
		c.putResourceError(at, wasi3SocketErrors[code])
	}
}

// resolveAddresses implements ip-name-lookup.resolve-addresses(name).
func resolveAddresses(c *Call, p []uint64) {
	const permanentResolverFailure, addressSize = 4, 18
	addr, ok := c.resolveName(c.readString(p[0], p[1]))
	if !ok {
		c.putResourceError(p[2], permanentResolverFailure)
		return
	}

	c.putUint8(p[2], 0)
	at := c.putArray(p[2]+4, 1, addressSize, 2)
	c.putAddress(at, at+2, addr)
}

// loadConnectParams flattens a socket and an ip-socket-address.
func (c *Call) loadConnectParams(at uint64) []uint64 {
	const ipv4, ipv6 = "hbbbb", "hihhhhhhhh"
	params := c.loadParams(at, "ib")
	if params[1] == 0 {
		return append(params, c.loadParams(at+8, ipv4)...)
	}
	return append(params, c.loadParams(at+8, ipv6)...)
}

// connectOperation starts tcp-socket.connect(socket, address).
func (c *Call) connectOperation(p []uint64, result uint64) operation {
	s := getResource[*tcpSocket](c, p[0])
	if code := s.connect(c, p[1:]); code != socketOK {
		return returnWhen(alwaysReady, func() { c.putWASI3SocketResult(result, code) })
	}

	op := returnWhen(s.ready, func() {
		if _, err := s.socket.Settled(); err != nil {
			c.Log.Line(slog.LevelWarn, []byte(err.Error())) // the guest only receives a code
			c.putWASI3SocketResult(result, connectErrorCode(err))
			return
		}
		s.canSend, s.canReceive = true, true
		c.putWASI3SocketResult(result, socketOK)
	})
	op.cancel = func() { s.socket.Close() }
	return op
}

// sendToSocket implements tcp-socket.send(socket, stream).
func sendToSocket(c *Call, p []uint64) {
	s, in := getResource[*tcpSocket](c, p[0]), c.takeByteSource(p[1])
	if !s.canSend {
		in.close(c)
		p[0] = c.addReadyFuture(c.putInvalidSocketState)
		return
	}

	s.canSend = false
	s.sharers++
	result := &outcome{put: c.putTransferResult}
	c.startCopy(tcpOutput{s.socket}, in, func(err error) {
		s.socket.CloseWrite()
		s.drop(c)
		result.settle(err)
	})
	p[0] = c.addReader(futureReader, result)
}

// receiveFromSocket implements tcp-socket.receive.
func receiveFromSocket(c *Call, p []uint64) {
	s := getResource[*tcpSocket](c, p[0])
	if !s.canReceive {
		c.putUint32(p[1], c.addReader(streamReader, &hostStream{}))
		c.putUint32(p[1]+4, c.addReadyFuture(c.putInvalidSocketState))
		return
	}

	s.canReceive = false
	s.sharers++
	result := &outcome{put: c.putTransferResult}
	onEnd := func(err error) {
		s.drop(c)
		result.settle(err)
	}
	c.putStreamAndFuture(p[1], &hostStream{in: tcpInput{s.socket}, onEnd: onEnd}, result)
}

func (c *Call) putInvalidSocketState(at uint64) { c.putWASI3SocketResult(at, socketErrInvalidState) }

func (c *Call) putTransferResult(at uint64, err error) {
	code := byte(socketOK)
	if err != nil {
		code = socketErrConnectionReset
	}
	c.putWASI3SocketResult(at, code)
}
