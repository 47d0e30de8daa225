package wasip1

import (
	"errors"
	"io"
	"math"
	"math/rand/v2"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi/tcp"
)

// TCP is the import module for opening sockets, which WASI preview 1 cannot do. This comment is also the reference for
// guest authors. Both functions return a WASI error code.
//
//	connect   (address, len, fd: i32) -> i32
//	connected (fd, text, limit, len: i32) -> i32
//
// connect starts connecting to "host:port" and stores the new descriptor at fd. connected returns 0 once the connection
// is established, and 6 (again) while it is in progress. On failure it stores the length of the error message at len,
// writes the message to text if it fits in limit, and returns one of these codes:
//
//	 2  denied: the manifest does not list the destination, or its address is blocked
//	14  the connection failed, or the module is still starting
//	33  too many connections: 32 open or 1,000 total per request, or 256 open per function and node
//	73  timeout
//
// The descriptor works with poll_oneoff, fd_read, fd_write, sock_recv, sock_send, sock_shutdown and fd_close. It
// becomes writable when the connection attempt finishes. It is nonblocking unless changed with fd_fdstat_set_flags. In
// Go, guest.Dial wraps it with net.FileConn.
const TCP = "perigee_tcp"

var tcpFunctions = []hostFunction{
	{"connect", "iii:i", tcpConnect},
	{"connected", "iiii:i", tcpConnected},
}

// maxAddressLength exceeds the length of any valid "host:port".
const maxAddressLength = 300

// tcpConnect (address, len, result fd) implements connect. See TCP.
func tcpConnect(s *System, m api.Memory, p []uint64) errno {
	if uint32(p[1]) > maxAddressLength {
		return errnoNameTooLong
	}
	b, ok := m.Read(uint32(p[0]), uint32(p[1]))
	if !ok || !m.WriteUint32Le(uint32(p[2]), 0) {
		return errnoFault
	}
	if s.config.Connect == nil {
		return errnoNoSys
	}
	m.WriteUint32Le(uint32(p[2]), s.addSocket(s.config.Connect(string(b))))
	return errnoSuccess
}

// addSocket assigns a descriptor number to a socket. A shared instance may still hold a number from an earlier request,
// which must not refer to a different connection. Numbers therefore start at a random value above the range used for
// files.
func (s *System) addSocket(c *tcp.Socket) uint32 {
	const first, count = 1 << 16, 1 << 30 // the descriptors of outbound requests follow
	if s.sockets == nil {
		s.sockets = map[uint32]*descriptor{}
		s.lastSocketFD = first + rand.Uint32N(count)
	}

	for taken := true; taken; taken = s.sockets[s.lastSocketFD] != nil {
		s.lastSocketFD = first + (s.lastSocketFD-first+1)%count
	}
	s.sockets[s.lastSocketFD] = &descriptor{kind: kindTCP, rights: socketRights, flags: flagNonblock, socket: c}
	return s.lastSocketFD
}

// tcpConnected (fd, text, limit, result len) implements connected. See TCP.
func tcpConnected(s *System, m api.Memory, p []uint64) errno {
	d, e := s.socketDescriptor(p[0])
	if e != errnoSuccess {
		return e
	}
	settled, err := d.socket.Settled()
	switch {
	case !settled:
		return errnoAgain
	case err == nil:
		return errnoSuccess
	}
	text := err.Error()
	if !m.WriteUint32Le(uint32(p[3]), uint32(len(text))) {
		return errnoFault
	}
	if len(text) <= int(uint32(p[2])) {
		b, ok := m.Read(uint32(p[1]), uint32(len(text)))
		if !ok {
			return errnoFault
		}
		copy(b, text)
	}
	return connectErrno(err)
}

// connectErrno converts a dial error to a WASI error code.
func connectErrno(err error) errno {
	var d interface{ Denied() bool }
	var l interface{ Limited() bool }
	var t interface{ Timeout() bool }
	switch {
	case errors.As(err, &d) && d.Denied():
		return errnoAcces
	case errors.As(err, &l) && l.Limited():
		return errnoMfile
	case errors.As(err, &t) && t.Timeout():
		return errnoTimedOut
	}
	return errnoConnRefused
}

// socketDescriptor returns the descriptor for fd, which must be a socket.
func (s *System) socketDescriptor(fd uint64) (*descriptor, errno) {
	switch d := s.descriptorAt(fd); {
	case d == nil:
		return nil, errnoBadf
	case d.kind != kindTCP:
		return nil, errnoNotSock
	default:
		return d, errnoSuccess
	}
}

// socketRead reads available socket data into the first buffer.
func (s *System) socketRead(d *descriptor, m api.Memory, iovs, count, result uint64) errno {
	return s.socketTransfer(d, m, iovs, count, result, d.socket.Read)
}

// socketWrite writes as much of the first buffer as the socket accepts.
func (s *System) socketWrite(d *descriptor, m api.Memory, iovs, count, result uint64) errno {
	return s.socketTransfer(d, m, iovs, count, result, d.socket.Write)
}

// socketTransfer performs one read or write. It waits only if the socket is in blocking mode.
func (s *System) socketTransfer(d *descriptor, m api.Memory, iovs, count, result uint64, move func([]byte) (int, error)) errno {
	v, e := parseIovecs(m, iovs, count, result)
	if e != errnoSuccess {
		return e
	}
	b, e := v.next()
	if e != errnoSuccess || b == nil {
		return e
	}
	n, err := move(b)
	for err == tcp.ErrAgain && d.flags&flagNonblock == 0 {
		s.config.Sleep(math.MaxInt64, d.socket.Wake())
		s.abortIfCanceled()
		n, err = move(b)
	}
	switch err {
	case nil:
		s.config.Charge(n)
		m.WriteUint32Le(uint32(result), uint32(n))
		return errnoSuccess
	case io.EOF:
		return errnoSuccess
	case tcp.ErrAgain:
		return errnoAgain
	}
	return errnoConnReset
}

// sockAccept (fd, flags, result fd) always fails, because guests cannot listen.
func sockAccept(s *System, _ api.Memory, p []uint64) errno {
	if _, e := s.socketDescriptor(p[0]); e != errnoSuccess {
		return e
	}
	return errnoInval
}

// sockRecv implements sock_recv(fd, iovs, count, flags, result, result flags). It behaves like fd_read and supports no
// flags.
func sockRecv(s *System, m api.Memory, p []uint64) errno {
	d, e := s.socketDescriptor(p[0])
	switch {
	case e != errnoSuccess:
		return e
	case uint32(p[3]) != 0:
		return errnoNotSup
	}
	b, ok := m.Read(uint32(p[5]), 2)
	if !ok {
		return errnoFault
	}
	clear(b)
	return s.socketRead(d, m, p[1], p[2], p[4])
}

// sockSend implements sock_send(fd, iovs, count, flags, result). It behaves like fd_write.
func sockSend(s *System, m api.Memory, p []uint64) errno {
	d, e := s.socketDescriptor(p[0])
	switch {
	case e != errnoSuccess:
		return e
	case uint32(p[3]) != 0:
		return errnoInval
	}
	return s.socketWrite(d, m, p[1], p[2], p[4])
}

// sockShutdown (fd, how) shuts down the write side. Shutting down the read side needs no action.
func sockShutdown(s *System, _ api.Memory, p []uint64) errno {
	const read, write = 1, 2
	d, e := s.socketDescriptor(p[0])
	how := uint32(p[1])
	switch {
	case e != errnoSuccess:
		return e
	case how == 0 || how > read|write:
		return errnoInval
	case how&write != 0:
		d.socket.CloseWrite()
	}
	return errnoSuccess
}
