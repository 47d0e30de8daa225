package guest

import (
	"bufio"
	"bytes"
	"net"
	"net/http"
)

// WebSocket close codes.
const (
	closeAbnormal      = 1006
	closeInternalError = 1011
)

// hijack returns the connection of a WebSocket handshake. The handler writes its response and its frames to it as it would
// to the client's, and the host translates. If header is not nil, the handler has already set the status 101.
func (s *stream) hijack(header http.Header) (net.Conn, *bufio.ReadWriter, error) {
	if s.hijacked {
		return nil, nil, http.ErrHijacked
	}
	if !s.isUpgrade {
		return nil, nil, errNoHijack
	}
	if _, err := callHost("request.hijack", s.handle); err != nil {
		return nil, nil, err
	}
	s.hijacked = true
	if header != nil {
		head := bytes.NewBufferString("HTTP/1.1 101 Switching Protocols\r\n")
		_ = header.Write(head) // a Buffer does not fail
		s.write("stream.write", s.handle, append(head.Bytes(), "\r\n"...), false)
	}
	ours, theirs := net.Pipe() // It supplies the deadlines.
	go func() {
		defer ours.Close()
		for chunk := s.receive(); len(chunk) > 0; chunk = s.receive() {
			s.inbox[0], s.inbox = nil, s.inbox[1:]
			if _, err := ours.Write(chunk); err != nil {
				return
			}
		}
	}()
	residentWork.Go(func() {
		buf := make([]byte, 4<<10)
		for {
			n, err := ours.Read(buf)
			if err != nil {
				_, _ = callHost("stream.close", s.handle, closeAbnormal, "")
				return
			}
			s.write("stream.write", s.handle, buf[:n], false)
		}
	})
	conn := hijackedConn{theirs, dialedAddr(s.remoteAddr)}
	return conn, bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn)), nil
}

type hijackedConn struct {
	net.Conn
	client dialedAddr
}

// RemoteAddr returns the client's address.
func (c hijackedConn) RemoteAddr() net.Addr { return c.client }
