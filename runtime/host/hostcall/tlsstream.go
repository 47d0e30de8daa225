package hostcall

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"time"
)

// tlsStream is a TLS client without a network connection. The guest transports the encrypted bytes itself, as Python's
// ssl module and asyncio expect. Package tls blocks while it waits for input, so it runs in a coroutine.
type tlsStream struct {
	conn              *tls.Conn
	transport         memoryConn
	resumeReceiveLoop func() (struct{}, bool)
	stopReceiveLoop   func()
	plaintext         bytes.Buffer
	info              tlsInfo
	established       bool
	err               error // why the coroutine ended; io.EOF after close_notify
	reservedBytes     int64
}

// memoryConn is the transport of a tlsStream. It implements the methods that a tls.Conn calls on its own.
type memoryConn struct {
	net.Conn
	incoming, outgoing bytes.Buffer
	yieldForInput      func(struct{}) bool
}

func (m *memoryConn) Read(b []byte) (int, error) {
	for m.incoming.Len() == 0 {
		if !m.yieldForInput(struct{}{}) {
			return 0, net.ErrClosed
		}
	}
	return m.incoming.Read(b)
}

func (m *memoryConn) Write(b []byte) (int, error)      { return m.outgoing.Write(b) }
func (m *memoryConn) SetWriteDeadline(time.Time) error { return nil }

// tlsOpen implements tls.open(tlsOptions). It starts the handshake and returns a handle.
func tlsOpen(c *Call) (any, error) {
	var o tlsOptions
	c.JSON(0, &o)
	size := len(c.args[0].payload)
	c.Charge(tlsHandshakeFuel + parseFuelPerByte*size)
	t := &tlsStream{reservedBytes: int64(tlsMemoryBytes + 4*processingChunkSize + 4*size)}
	config, err := c.tlsConfig(o, &t.info)
	if err != nil {
		return nil, err
	}
	if err := c.session.Reserve(t.reservedBytes); err != nil {
		return nil, err
	}
	t.conn = tls.Client(&t.transport, config)
	t.resumeReceiveLoop, t.stopReceiveLoop = pull(t.receiveLoop)
	t.resumeReceiveLoop()
	return c.session.addResource(t)
}

// receiveLoop runs the handshake and then decrypts the input until the stream ends.
func (t *tlsStream) receiveLoop(yield func(struct{}) bool) {
	t.transport.yieldForInput = yield
	t.err = t.conn.Handshake()
	t.established = t.err == nil
	for buffer := make([]byte, socketReadSize); t.err == nil; {
		var n int
		n, t.err = t.conn.Read(buffer)
		t.plaintext.Write(buffer[:n])
	}
}

func (t *tlsStream) close(s *Session) {
	t.stopReceiveLoop()
	s.Release(t.reservedBytes)
}

// tlsStreamArgs returns the stream and the data of a call. It limits the size of the data, which bounds the stream's
// buffers.
func (c *Call) tlsStreamArgs() (*tlsStream, []byte) {
	t, data := resourceFromHandleArg[*tlsStream](c), c.Bytes(1)
	if len(data) > processingChunkSize {
		c.abortWithError(CodeRange, "%s takes at most %d bytes at a time", c.opName, processingChunkSize)
	}
	c.Charge(cipherFuelPerByte * len(data))
	return t, data
}

// tlsDecrypt implements tls.decrypt(handle, bytes from the server). It returns plaintext, possibly none, or null after
// the server's close_notify. An error or the end is only reported once all earlier plaintext has been returned.
func tlsDecrypt(c *Call) (any, error) {
	t, data := c.tlsStreamArgs()
	if t.transport.outgoing.Len() > processingChunkSize {
		return nil, Errorf(CodeRange, "the TLS stream has too much encrypted output that was not sent to the server")
	}
	if !t.established {
		c.Charge(parseFuelPerByte * len(data))
	}
	if t.err == nil {
		t.transport.incoming.Write(data)
		t.resumeReceiveLoop()
	}
	switch {
	case t.plaintext.Len() > 0 || t.err == nil:
		return t.plaintext.Next(t.plaintext.Len()), nil
	case t.established && errors.Is(t.err, io.EOF):
		return nil, nil
	}
	return nil, t.err
}

// tlsEncrypt implements tls.encrypt(handle, plaintext, send close_notify). It returns all bytes that are due to the
// server, including handshake messages.
func tlsEncrypt(c *Call) (_ any, err error) {
	t, data := c.tlsStreamArgs()
	if !t.established && (len(data) > 0 || c.Bool(2)) {
		return nil, errors.New("the TLS handshake is not complete")
	}
	if len(data) > 0 {
		_, err = t.conn.Write(data)
	}
	if err == nil && c.Bool(2) {
		err = t.conn.CloseWrite()
	}
	return t.transport.outgoing.Next(t.transport.outgoing.Len()), err
}

// tlsStreamInfo implements tls.info(handle). It returns a tlsInfo, or null while the handshake is in progress.
func tlsStreamInfo(c *Call) (any, error) {
	t := resourceFromHandleArg[*tlsStream](c)
	if !t.established {
		return nil, t.err
	}
	return t.info, nil
}
