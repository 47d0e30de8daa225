package network

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

const (
	// firstByteTimeout is how long a client may keep a connection to an HTTP origin before it uses it.
	firstByteTimeout = time.Minute

	// denialTimeout is how long a connection that will be denied may take to show its protocol, which selects the advice.
	denialTimeout = 2 * time.Second

	// halfCloseTimeout frees the connection to a server that never ends its side.
	halfCloseTimeout = 15 * time.Minute

	tlsHandshakeRecord = 0x16
	maxHelloBytes      = 64 << 10
)

// requestStart matches the first bytes of an HTTP request, of which only a part may have arrived.
var requestStart = regexp.MustCompile(`^[A-Za-z-]+( [/*]| https?:| ?$)`)

// serveOutbound handles a connection that the program has opened.
func (n *Network) serveOutbound(conn *net.TCPConn) {
	to := n.destination(conn)
	err := n.forward(conn, to)
	if err != nil {
		n.log(explain(to, err))
		reset(conn)
	}
}

// explain adds the destination to an error that does not name it.
func explain(to origin.Origin, err error) error {
	if denied, ok := errors.AsType[*egress.DeniedError](err); ok && strings.Contains(denied.Target, strings.TrimSuffix(to.Host, internalSuffix)) {
		return err
	}
	return fmt.Errorf("connection to %s failed: %w", to.Addr(), err)
}

// destination returns the host and port that the program connected to, as a TCP origin.
func (n *Network) destination(conn net.Conn) origin.Origin {
	address := conn.LocalAddr().(*net.TCPAddr).AddrPort()
	to := origin.Origin{Scheme: origin.TCP, Host: n.names.nameOf(address.Addr().Unmap()), Port: address.Port()}
	for _, rule := range n.config.Egress.Rules() {
		if isLocalhost(to) && isLocalhost(rule.Origin) && rule.Port == to.Port {
			to.Host = rule.Host
		}
	}
	return to
}

func (n *Network) forward(conn *net.TCPConn, to origin.Origin) error {
	if n.isPlainTCP(to) {
		return n.relay(conn, conn, to)
	}
	isInternal := strings.HasSuffix(to.Host, internalSuffix)
	expectsHTTP := (isInternal && to.Port == 80) || (!isInternal && n.allows(to, "https", "http", origin.HTTP2))
	timeout := denialTimeout
	if expectsHTTP {
		timeout = firstByteTimeout
	}
	_ = conn.SetReadDeadline(time.Now().Add(timeout)) // on a closed connection, the read fails too
	r := bufio.NewReaderSize(conn, 32)
	_, err := r.Peek(1)
	first, _ := r.Peek(r.Buffered())
	switch {
	case err != nil && expectsHTTP && n.isWebPort(to):
		return nil // the client has opened a spare connection
	case requestStart.Match(first):
		_ = conn.SetReadDeadline(time.Time{})
		n.http.serve(conn, r, to)
		return nil
	case err != nil || first[0] != tlsHandshakeRecord:
		return n.config.Egress.Authorize(to)
	case isInternal && to.Port == 443:
		return errors.New("bindings and other functions have no TLS: use http://")
	case isInternal:
		return n.config.Egress.Authorize(to)
	}
	return n.forwardTLS(conn, r, to)
}

// isPlainTCP reports whether a connection is relayed as it is. An HTTP origin that the manifest names comes before a rule
// for any TCP host, because only the former may have a private address.
func (n *Network) isPlainTCP(to origin.Origin) bool {
	isNamed := func(scheme string) bool {
		return origin.Named(n.config.Egress.Rules(), origin.Origin{Scheme: scheme, Host: to.Host, Port: to.Port})
	}
	isHTTPOrigin := slices.ContainsFunc([]string{"https", "http", origin.HTTP2}, isNamed)
	return isNamed(origin.TCP) || (n.allows(to, origin.TCP) && !isHTTPOrigin)
}

// isWebPort reports whether a destination is known to serve HTTP. A rule for any host also covers the ports of databases,
// whose clients wait for the server to speak.
func (n *Network) isWebPort(to origin.Origin) bool {
	for _, rule := range n.config.Egress.Rules() {
		if rule.Port == to.Port && rule.Scheme != origin.TCP {
			return true
		}
	}
	return to.Port == 80 || to.Port == 443
}

// forwardTLS checks the server name, because one address can serve many sites, of which the manifest allows only some.
func (n *Network) forwardTLS(conn *net.TCPConn, r io.Reader, to origin.Origin) error {
	to.Scheme = "https"
	if err := n.config.Egress.Authorize(to); err != nil {
		return err
	}
	name, hello, err := readServerName(r)
	if err != nil {
		return fmt.Errorf("invalid TLS handshake: %w", err)
	}
	if name != "" {
		named, err := origin.FromTCPAddress(net.JoinHostPort(name, strconv.Itoa(int(to.Port))))
		if err == nil {
			named.Scheme = to.Scheme
			err = n.config.Egress.Authorize(named)
		}
		if err != nil {
			return fmt.Errorf("TLS server name: %w", err)
		}
	}
	_ = conn.SetReadDeadline(time.Time{})
	return n.relay(conn, io.MultiReader(bytes.NewReader(hello), r), to)
}

// readServerName reads a TLS ClientHello. It returns its server name, which may be empty, and the bytes that it has read.
func readServerName(r io.Reader) (name string, read []byte, err error) {
	var seen bytes.Buffer
	parsed := errors.New("the ClientHello is parsed")
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		name = hello.ServerName
		return nil, parsed
	}}
	err = tls.Server(mutedConn{r: io.TeeReader(io.LimitReader(r, maxHelloBytes), &seen)}, config).Handshake()
	if !errors.Is(err, parsed) {
		return "", nil, err
	}
	return name, seen.Bytes(), nil
}

// mutedConn lets package tls read a handshake without answering it.
type mutedConn struct {
	net.Conn
	r io.Reader
}

func (c mutedConn) Read(p []byte) (int, error) { return c.r.Read(p) }
func (mutedConn) Write(p []byte) (int, error)  { return len(p), nil }

// relay connects to an origin, and copies in both directions until both have ended. The program's bytes come from r.
func (n *Network) relay(conn *net.TCPConn, r io.Reader, to origin.Origin) error {
	server, err := n.config.Egress.DialOrigin(n.config.Context(n.ctx), to)
	if err != nil {
		return err
	}
	defer server.Close()
	stop := context.AfterFunc(n.ctx, func() { server.Close() })
	defer stop()

	var received io.Reader = server
	if n.config.Watch != nil {
		r, received = n.config.Watch(n.ctx, r, server)
	}

	sent := make(chan error, 1)
	go func() {
		err := copyAndEnd(server, r)
		timeout := halfCloseTimeout
		if err != nil {
			timeout = drainTimeout // a server that refuses an upload may have sent its reason
		}
		_ = server.SetReadDeadline(time.Now().Add(timeout))
		sent <- err
	}()
	if err := copyAndEnd(conn, received); err != nil {
		reset(conn)
		server.Close()
	}
	if err := <-sent; err != nil {
		reset(conn)
	}
	return nil
}

// copyAndEnd copies a stream to a TCP connection, and then closes its sending side.
func copyAndEnd(to net.Conn, from io.Reader) error {
	if _, err := io.Copy(to, from); err != nil {
		return err
	}
	return to.(interface{ CloseWrite() error }).CloseWrite()
}
