package peercall

import (
	"context"
	"net"
	"net/http"
	"net/netip"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// Mesh adapts a peerlink.Link to gossip.Mesh.
type Mesh struct {
	Link  *peerlink.Link
	Ended func(error) // called with the result of each call
}

// Call implements gossip.Mesh.
func (m Mesh) Call(ctx context.Context, to perigee.NodeID, path string, body []byte) ([]byte, error) {
	return m.call(ctx, m.Link.Control(to), path, body)
}

// CallAddr implements gossip.Mesh.
func (m Mesh) CallAddr(ctx context.Context, addr netip.AddrPort, path string, body []byte) ([]byte, error) {
	return m.call(ctx, m.Link.ControlAddr(addr), path, body)
}

func (m Mesh) call(ctx context.Context, rt http.RoundTripper, path string, body []byte) ([]byte, error) {
	b, err := Post(reqctx.WithRetry(ctx), rt, path, body)
	m.Ended(err)
	return b, err
}

// WritePacket implements gossip.Mesh.
func (m Mesh) WritePacket(b []byte, to netip.AddrPort) error { return m.Link.WritePacket(b, to) }

// ReadPacket implements gossip.Mesh.
func (m Mesh) ReadPacket(ctx context.Context, b []byte) (int, netip.AddrPort, error) {
	return m.Link.ReadPacket(ctx, b)
}

// DialStream implements gossip.Mesh.
func (m Mesh) DialStream(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	c, err := m.Link.DialRaw(ctx, to)
	m.Ended(err)
	return c, err
}

// AcceptStream implements gossip.Mesh.
func (m Mesh) AcceptStream(ctx context.Context) (net.Conn, error) {
	c, _, err := m.Link.AcceptRaw(ctx)
	return c, err
}
