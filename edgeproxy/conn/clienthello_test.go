package conn

import (
	"errors"
	"io"
	"net"
	"testing"
)

// endless is a client that sends an endless ClientHello, one byte per record.
type endless struct {
	net.Conn
	at int
}

func (c *endless) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, io.ErrNoProgress
	}
	p[0] = [...]byte{22, 3, 1, 0, 1, 0}[c.at%6]
	if c.at == 5 {
		p[0] = 1 // an empty ClientHello would end after its fourth byte
	}
	if c.at == 5+2*6 {
		p[0] = 0xff
	}
	c.at++
	return 1, nil
}

func TestReadHelloStopsAtSizeLimit(t *testing.T) {
	c := &endless{}
	if _, read, ok, err := ReadHello(c); ok || !errors.Is(err, errClientHelloTooLarge) || len(read) > maxClientHelloBytes {
		t.Errorf("read %d bytes, %v, %v", len(read), ok, err)
	}
}
