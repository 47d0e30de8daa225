package peerlink

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/handover"
	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// Client timeouts match the Link defaults, except for a longer handshake timeout that suits interactive use.
const (
	clientDialTimeout = 5 * time.Second
	clientIdleTimeout = 15 * time.Second
	clientKeepAlive   = 5 * time.Second
)

// Client is a connection to a node from the CLI or from a joining node. It implements http.RoundTripper and is safe for
// concurrent use.
type Client struct {
	addr         string
	conn         *conn
	udpTransport *quic.Transport
	socket       net.PacketConn // closed by Close; nil if the caller owns the socket
	tcpTransport *quic.Transport
	tunnelSocket *tunnelPacketConn // packet connection underlying tcpTransport
	tcpListener  net.Listener      // TCP mesh port, used to answer probes; may be nil

	probesAnswered atomic.Int64

	mu        sync.Mutex  // guards the two fields below
	redial    *tls.Config // for a new connection; nil if the client must not make one
	successor *Client     // replaces a connection that has ended

	once   sync.Once
	cancel context.CancelFunc
	wg     sync.WaitGroup // waits for the goroutines that answer probes
}

// Dial connects to a node at host:port from an ephemeral port and waits for the handshake. tlsConf is a client
// configuration from package identity. In TLS 1.3 the server verifies the client certificate after the client's
// handshake completes, so a rejection usually appears as ErrIdentityRefused from the first RoundTrip.
func Dial(ctx context.Context, addr string, tlsConf *tls.Config) (*Client, error) {
	socket, err := osnet.ListenUDP(":0")
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}
	c, err := dialFromPacketConn(ctx, socket, addr, tlsConf, true)
	if err != nil {
		_ = socket.Close()
		return nil, err
	}
	c.socket = socket
	if c.conn.proto == protoAdmin { // the proofs of a join are bound to its connection
		c.redial = tlsConf
	}
	return c, nil
}

// current returns the client for the next request. It connects again if the connection has ended, for example because it
// was idle during a build, the network was down or the node has restarted. Only a refusal of the key is final.
func (c *Client) current(ctx context.Context) (*Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	latest := cmp.Or(c.successor, c)
	ended := context.Cause(latest.conn.quicConn.Context())
	if c.redial == nil || ended == nil || errors.Is(explainConnError(ended), ErrIdentityRefused) {
		return latest, nil
	}

	next, err := Dial(ctx, c.addr, c.redial)
	if err != nil {
		return nil, err
	}
	if c.successor != nil {
		_ = c.successor.Close() // its connection has already ended
	}
	c.successor = next
	return next, nil
}

// DialFromSocket is like Dial but uses the caller's socket. Close leaves the socket open so that it can be passed to New. Until
// Close, the socket and the TCP listener port answer probes, which lets the cluster verify a joining node's advertised
// address. If port is nil, only UDP is tried.
func DialFromSocket(ctx context.Context, socket net.PacketConn, port net.Listener, addr string, tlsConf *tls.Config) (*Client, error) {
	c, err := dialFromPacketConn(ctx, socket, addr, tlsConf, port != nil)
	if err == nil && port != nil {
		c.tcpListener = port
		c.wg.Go(c.answerTCPProbes)
	}
	return c, err
}

func dialFromPacketConn(ctx context.Context, socket net.PacketConn, addr string, tlsConf *tls.Config, tcp bool) (*Client, error) {
	addrs, err := resolveAddr(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}
	c := &Client{addr: addr, udpTransport: newTransport(socket, nil, [4]byte{})}
	if tcp {
		c.tunnelSocket = newTunnelPacketConn(socket.LocalAddr(), clientIdleTimeout, func() {})
		c.tcpTransport = newTransport(c.tunnelSocket, nil, [4]byte{})
	}
	enableNonQUICPackets(c.udpTransport)
	var errs []error
	for _, a := range addrs {
		q, err := c.connect(ctx, a, tlsConf)
		if err == nil {
			c.conn = newConn(q, protocol(max(0, slices.Index(alpnByProtocol[:], q.ConnectionState().TLS.NegotiatedProtocol))), true)
			c.answerProbes()
			return c, nil
		}
		errs = append(errs, err)
		if ctx.Err() != nil {
			break
		}
	}
	_ = c.closeTransports() // ignore close errors, because the dial errors are more useful
	c.wg.Wait()
	return nil, fmt.Errorf("connect to %s: %w", addr, errors.Join(errs...))
}

func (c *Client) connect(ctx context.Context, addr netip.AddrPort, tlsConf *tls.Config) (*quic.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, clientDialTimeout)
	defer cancel()
	conf := clientQUICConfig(clientIdleTimeout, clientKeepAlive)
	udp := func(ctx context.Context) (*quic.Conn, error) {
		return c.udpTransport.Dial(ctx, net.UDPAddrFromAddrPort(addr), tlsConf, conf)
	}
	if c.tcpTransport == nil {
		q, err := udp(ctx)
		return q, explainConnError(err)
	}
	var t *tunnel
	q, on, err := raceTransports(ctx, overUDP, overTCP, map[transportKind]dialFunc{
		overUDP: udp,
		overTCP: func(ctx context.Context) (_ *quic.Conn, err error) {
			if t, err = openTunnel(ctx, c.tunnelSocket, addr, tlsConf); err != nil {
				return nil, err
			}
			c.wg.Go(t.run)
			return c.tcpTransport.Dial(ctx, t, tlsConf, tunnelQUICConfig(conf))
		},
	}, tcpFallbackDelay)
	if t != nil && on != overTCP {
		t.close()
	}
	return q, explainConnError(err)
}

// closeTransports closes the QUIC transports, their connections and their readers.
func (c *Client) closeTransports() error {
	err := c.udpTransport.Close()
	if c.tcpTransport != nil {
		err = errors.Join(err, c.tcpTransport.Close())
	}
	return err
}

// resolveAddr returns the addresses of a host:port.
func resolveAddr(ctx context.Context, addr string) ([]netip.AddrPort, error) {
	if ap, err := netip.ParseAddrPort(addr); err == nil {
		return []netip.AddrPort{ap}, nil
	}
	host, portName, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	port, err := strconv.ParseUint(portName, 10, 16)
	if err != nil {
		return nil, fmt.Errorf("port %q is not a number from 0 to 65535", portName)
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	addrs := make([]netip.AddrPort, len(ips))
	for i, ip := range ips {
		addrs[i] = netip.AddrPortFrom(ip.Unmap(), uint16(port))
	}
	return addrs, nil
}

// newTransport returns a QUIC transport on socket. If resetKey is nil, a random key is used.
func newTransport(socket net.PacketConn, resetKey *[32]byte, mark [4]byte) *quic.Transport {
	if resetKey == nil {
		resetKey = new([32]byte)
		_, _ = rand.Read(resetKey[:]) // never fails
	}
	return &quic.Transport{
		Conn:                  socket,
		ConnectionIDGenerator: handover.ConnIDPrefix(mark),
		StatelessResetKey:     (*quic.StatelessResetKey)(resetKey),
	}
}

// answerProbes answers probes until Close.
func (c *Client) answerProbes() {
	ctx, cancel := context.WithCancel(context.Background())
	c.cancel = cancel
	p := newProber(c.udpTransport.WriteTo, func() { c.probesAnswered.Add(1) })
	c.wg.Go(func() {
		b := make([]byte, MaxPacket)
		for {
			n, from, err := c.udpTransport.ReadNonQUICPacket(ctx, b)
			if err != nil {
				return
			}
			if isProbe(b[:n]) {
				p.handle(b[:n], from)
			}
		}
	})
}

// deadlineSetter is a listener whose Accept can be interrupted without closing it, such as a TCP listener.
type deadlineSetter interface{ SetDeadline(time.Time) error }

// answerTCPProbes answers TCP probes until Close. It closes other connections because no node is running yet.
func (c *Client) answerTCPProbes() {
	d, ok := c.tcpListener.(deadlineSetter)
	if !ok {
		return
	}
	defer func() { _ = d.SetDeadline(time.Time{}) }()
	p := newProber(nil, func() { c.probesAnswered.Add(1) })
	for {
		conn, err := c.tcpListener.Accept()
		if err != nil {
			return
		}
		_ = conn.SetDeadline(time.Now().Add(probeTimeout)) // Read reports any failure
		_, _, _ = p.handleTCPProbe(conn)                   // the sender of the probe detects a failure
		_ = conn.Close()
	}
}

// ReceivedProbe reports whether a probe has arrived since the dial. If so, a node that reports this address as unreachable
// timed out waiting for the reply.
func (c *Client) ReceivedProbe() bool { return c.probesAnswered.Load() > 0 }

// RoundTrip sends a request to the node. It closes the request's body, also after an error.
func (c *Client) RoundTrip(r *http.Request) (*http.Response, error) {
	current, err := c.current(r.Context())
	if err != nil {
		closeBody(r)
		return nil, err
	}
	return current.roundTrip(r)
}

func (c *Client) roundTrip(r *http.Request) (*http.Response, error) {
	ctx := r.Context()
	head, err := newRequestHeader(r, 0)
	if err != nil {
		closeBody(r)
		return nil, err
	}
	x, err := startRequest(ctx, c.conn, head, time.Time{})
	if err != nil {
		closeBody(r)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		return nil, c.explainAuthError(toStreamError(err))
	}
	x.sendBody(r)
	resp, err := x.readResponse(r)
	return resp, c.explainAuthError(err)
}

// explainAuthError reduces an authentication failure to ErrIdentityRefused and the node's reason, if it gave one.
func (c *Client) explainAuthError(err error) error {
	if err != nil && errors.Is(err, ErrIdentityRefused) {
		var said *quic.ApplicationError
		if errors.As(context.Cause(c.conn.quicConn.Context()), &said) {
			return fmt.Errorf("%s: %w: %s", c.addr, ErrIdentityRefused, said.ErrorMessage)
		}
		return fmt.Errorf("%s: %w", c.addr, ErrIdentityRefused)
	}
	return err
}

// OverTCP reports whether the connection fell back to TCP. In that case the node cannot observe the port of the
// caller's UDP socket.
func (c *Client) OverTCP() bool { return tunnelOf(c.conn.quicConn) != nil }

// TLS returns the connection's TLS state, which provides keying material and the node's certificate.
func (c *Client) TLS() tls.ConnectionState { return c.conn.quicConn.ConnectionState().TLS }

// Close closes the connection, aborts in-flight requests and releases the socket. It is idempotent.
func (c *Client) Close() (err error) {
	c.once.Do(func() {
		c.mu.Lock()
		c.redial = nil
		if c.successor != nil {
			err = c.successor.Close()
		}
		c.mu.Unlock()
		c.conn.close(closeCodeUnused, "done")
		if t := tunnelOf(c.conn.quicConn); t != nil {
			t.close()
		}
		c.cancel()
		if d, ok := c.tcpListener.(deadlineSetter); ok {
			_ = d.SetDeadline(time.Now()) // stops answerTCPProbes without closing the listener
		}
		c.wg.Wait()
		err = errors.Join(err, c.closeTransports())
		if c.socket != nil {
			err = errors.Join(err, c.socket.Close())
		}
	})
	return err
}
