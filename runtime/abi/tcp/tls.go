package tcp

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"time"
)

// errPlaintextBeforeTLS rejects plaintext that arrived before a handshake, which the guest could mistake for authenticated data.
var errPlaintextBeforeTLS = errors.New("the server sent unencrypted data before the TLS handshake")

// StartTLS switches the connection to TLS as a client, after sending the data written so far. It may be called while
// the socket is still connecting. Settled reports false until the handshake ends.
func (s *Socket) StartTLS(config *tls.Config) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	shutDown := s.closed || s.writeClosed
	broken := s.recvErr != nil || s.sendErr != nil
	switch {
	case s.err != nil:
		return s.err
	case s.tlsRequested:
		return errors.New("the connection already uses TLS")
	case len(s.recvBuf) > 0:
		return errPlaintextBeforeTLS
	case shutDown || broken:
		return net.ErrClosed
	}

	s.pendingTLSConfig, s.tlsRequested, s.connectDone = config, true, false
	if s.conn != nil {
		_ = s.conn.SetReadDeadline(time.Unix(1, 0)) // Interrupt receiveLoop.
	}
	s.changed.Broadcast()
	return nil
}

// handshake runs the handshake that StartTLS asked for. It returns nil if there is none or if it fails.
func (s *Socket) handshake(ctx context.Context) net.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pendingTLSConfig == nil || s.closed {
		return nil
	}
	defer s.set.NotifyGuest()
	conn, err := tls.Client(s.conn, s.pendingTLSConfig), s.err
	if err == nil {
		_ = s.conn.SetReadDeadline(time.Time{})
		s.mu.Unlock()
		err = conn.HandshakeContext(ctx)
		s.mu.Lock()
	}
	s.news = true
	s.pendingTLSConfig, s.connectDone, s.err = nil, true, err
	if err != nil {
		return nil
	}
	return conn
}
