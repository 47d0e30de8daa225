package wasip1

import (
	"errors"
	"io"
	"math"
	"math/rand/v2"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi/socket"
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

var tcpFunctions = []function{
	{"connect", "iii:i", tcpConnect},
	{"connected", "iiii:i", tcpConnected},
}

// maxAddress exceeds the length of any valid "host:port".
const maxAddress = 300

// tcpConnect (address, len, result fd) implements connect. See TCP.
func tcpConnect(s *System, m api.Memory, p []uint64) errno {
	if uint32(p[1]) > maxAddress {
		return nametoolong
	}
	b, ok := m.Read(uint32(p[0]), uint32(p[1]))
	if !ok || !m.WriteUint32Le(uint32(p[2]), 0) {
		return fault
	}
	if s.config.Connect == nil {
		return nosys
	}
	m.WriteUint32Le(uint32(p[2]), s.addSocket(s.config.Connect(string(b))))
	return success
}

// addSocket assigns a descriptor number to a socket. A shared instance may still hold a number from an earlier request,
// which must not refer to a different connection. Numbers therefore start at a random value above the range used for
// files.
func (s *System) addSocket(c *socket.Socket) uint32 {
	if s.sockets == nil {
		s.sockets = map[uint32]*descriptor{}
		s.lastSock = 1<<16 + rand.Uint32N(1<<30)
	}
	s.lastSock++
	s.sockets[s.lastSock] = &descriptor{kind: tcp, rights: socketRights, flags: flagNonblock, socket: c}
	return s.lastSock
}

// tcpConnected (fd, text, limit, result len) implements connected. See TCP.
func tcpConnected(s *System, m api.Memory, p []uint64) errno {
	d, e := s.socket(p[0])
	if e != success {
		return e
	}
	settled, err := d.socket.Settled()
	switch {
	case !settled:
		return again
	case err == nil:
		return success
	}
	text := err.Error()
	if !m.WriteUint32Le(uint32(p[3]), uint32(len(text))) {
		return fault
	}
	if len(text) <= int(uint32(p[2])) {
		b, ok := m.Read(uint32(p[1]), uint32(len(text)))
		if !ok {
			return fault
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
		return acces
	case errors.As(err, &l) && l.Limited():
		return mfile
	case errors.As(err, &t) && t.Timeout():
		return timedout
	}
	return connrefused
}

// socket returns the descriptor for fd, which must be a socket.
func (s *System) socket(fd uint64) (*descriptor, errno) {
	switch d := s.at(fd); {
	case d == nil:
		return nil, badf
	case d.kind != tcp:
		return nil, notsock
	default:
		return d, success
	}
}

// receive reads available socket data into the first buffer.
func (s *System) receive(d *descriptor, m api.Memory, iovs, count, result uint64) errno {
	return s.transfer(d, m, iovs, count, result, d.socket.Read)
}

// send writes as much of the first buffer as the socket accepts.
func (s *System) send(d *descriptor, m api.Memory, iovs, count, result uint64) errno {
	return s.transfer(d, m, iovs, count, result, d.socket.Write)
}

// transfer performs one read or write. It waits only if the socket is in blocking mode.
func (s *System) transfer(d *descriptor, m api.Memory, iovs, count, result uint64, move func([]byte) (int, error)) errno {
	v, e := vectors(m, iovs, count, result)
	if e != success {
		return e
	}
	b, e := v.next()
	if e != success || b == nil {
		return e
	}
	n, err := move(b)
	for err == socket.ErrAgain && d.flags&flagNonblock == 0 {
		s.config.Sleep(math.MaxInt64, d.socket.Wake())
		s.check()
		n, err = move(b)
	}
	switch err {
	case nil:
		s.config.Charge(n)
		m.WriteUint32Le(uint32(result), uint32(n))
		return success
	case io.EOF:
		return success
	case socket.ErrAgain:
		return again
	}
	return connreset
}

// sockAccept (fd, flags, result fd) always fails, because guests cannot listen.
func sockAccept(s *System, _ api.Memory, p []uint64) errno {
	if _, e := s.socket(p[0]); e != success {
		return e
	}
	return inval
}

// sockRecv (fd, iovs, count, flags, result, result flags) is fd_read. There are no flags.
func sockRecv(s *System, m api.Memory, p []uint64) errno {
	d, e := s.socket(p[0])
	switch {
	case e != success:
		return e
	case uint32(p[3]) != 0:
		return notsup
	}
	b, ok := m.Read(uint32(p[5]), 2)
	if !ok {
		return fault
	}
	clear(b)
	return s.receive(d, m, p[1], p[2], p[4])
}

// sockSend (fd, iovs, count, flags, result) is fd_write.
func sockSend(s *System, m api.Memory, p []uint64) errno {
	d, e := s.socket(p[0])
	switch {
	case e != success:
		return e
	case uint32(p[3]) != 0:
		return inval
	}
	return s.send(d, m, p[1], p[2], p[4])
}

// sockShutdown (fd, how) shuts down the write side. Shutting down the read side needs no action.
func sockShutdown(s *System, _ api.Memory, p []uint64) errno {
	const read, write = 1, 2
	d, e := s.socket(p[0])
	how := uint32(p[1])
	switch {
	case e != success:
		return e
	case how == 0 || how > read|write:
		return inval
	case how&write != 0:
		d.socket.CloseWrite()
	}
	return success
}
