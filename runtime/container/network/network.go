// Package network is the only way out of a container. The container's network namespace has no interface but the
// loopback. The node listens inside it, and passes each connection through the function's egress.Transport:
//
//   - DNS gives each name its own address, so the destination of a connection identifies the name.
//   - A connection that a tcp:// rule allows is relayed as it is.
//   - TLS is relayed if https:// rules allow both the destination and the server name in the handshake.
//   - Plain HTTP is proxied request by request, like that of a WebAssembly guest. This includes the hosts under .internal.
//
// pasta and slirp would connect onwards by themselves, past the guard, and an embedded TCP stack would process every
// packet twice.
//
// A Network owns its goroutines from Attach to Close.
package network

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

const (
	// maxConnections limits the node's descriptors and memory that one container can occupy.
	maxConnections = 2048

	// drainTimeout lets the last bytes of a program that has exited reach their destination.
	drainTimeout = time.Second

	// At most maxLogLines different lines are logged in each logInterval.
	maxLogLines = 20
	logInterval = 10 * time.Second
)

// Namespace listens on ports of 127.0.0.1 in a container. *sandbox.Instance implements it.
type Namespace interface {
	Listen(port int) (net.Listener, error)
	ListenPacket(port int) (net.PacketConn, error)
}

// Config configures a Network.
type Config struct {
	Egress   *egress.Transport // the function's rules and guard; required
	Outbound http.RoundTripper // the transport for plain HTTP, including bindings; default Egress
	Port     int               // the port on which the program listens; 0 means none

	// Context derives the context of each outbound connection and request, for example to count its round trips. It may be
	// nil.
	Context func(context.Context) context.Context

	// Log receives the reasons for denied and failed connections, which the program sees only as resets. It may be nil.
	Log func(line string)

	// Watch wraps the bytes that the program sends and receives on a relayed connection. It may be nil.
	Watch func(ctx context.Context, sent, received io.Reader) (_, _ io.Reader)
}

// Network serves the outbound traffic of one container.
type Network struct {
	config    Config
	ctx       context.Context
	cancel    context.CancelFunc
	names     *nameTable
	http      *httpProxy
	listeners []io.Closer
	slots     chan struct{} // slots has one element for each open connection
	running   sync.WaitGroup

	logMu       sync.Mutex
	logged      []string
	loggedSince time.Time
}

// Attach starts to serve a container, whose program should start afterwards. The caller must close the Network.
func Attach(ns Namespace, c Config) (*Network, error) {
	if c.Egress == nil {
		return nil, errors.New("the container has no outbound transport")
	}
	if c.Outbound == nil {
		c.Outbound = c.Egress
	}
	if c.Context == nil {
		c.Context = func(ctx context.Context) context.Context { return ctx }
	}
	n := &Network{config: c, names: newNameTable(), slots: make(chan struct{}, maxConnections)}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.http = newHTTPProxy(n)
	if err := n.listen(ns); err != nil {
		n.Close()
		return nil, err
	}
	return n, nil
}

func (n *Network) listen(ns Namespace) error {
	handlers := map[int]func(*net.TCPConn){sandbox.OutboundPort: n.serveOutbound, sandbox.DNSPort: n.serveDNSStream}
	if handlers[n.config.Port] != nil {
		return fmt.Errorf("port %d is reserved in containers: set another port under [container] in perigee.toml", n.config.Port)
	}
	// Connections to 127.0.0.1 stay in the container, except on the ports that the manifest lists.
	for _, rule := range n.config.Egress.Rules() {
		switch port := int(rule.Port); {
		case !isLocalhost(rule.Origin):
		case port == n.config.Port || port == sandbox.OutboundPort || port == sandbox.DNSPort:
			return fmt.Errorf("%q under outbound cannot be reached, because the container itself uses port %d: change one of the ports", rule, port)
		default:
			handlers[port] = n.serveOutbound
		}
	}
	for port, handle := range handlers {
		l, err := ns.Listen(port)
		if err != nil {
			return fmt.Errorf("attach the container's network: %w", err)
		}
		n.listeners = append(n.listeners, l)
		n.running.Go(func() { n.accept(l, handle) })
	}
	packets, err := ns.ListenPacket(sandbox.DNSPort)
	if err != nil {
		return fmt.Errorf("attach the container's network: %w", err)
	}
	n.listeners = append(n.listeners, packets)
	n.running.Go(func() { n.serveDNSPackets(packets) })
	return nil
}

func isLocalhost(o origin.Origin) bool {
	return o.Scheme != origin.Function && (o.Host == "localhost" || o.Host == "127.0.0.1")
}

func (n *Network) accept(l net.Listener, handle func(*net.TCPConn)) {
	for {
		accepted, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			n.log(err)
			time.Sleep(100 * time.Millisecond) // descriptors may become free
			continue
		}
		conn := accepted.(*net.TCPConn)
		select {
		case n.slots <- struct{}{}:
		default:
			n.log(&egress.LimitError{What: fmt.Sprintf("the container has %d open connections", maxConnections)})
			reset(conn)
			continue
		}
		n.running.Go(func() {
			stop := context.AfterFunc(n.ctx, func() { reset(conn) })
			handle(conn)
			stop()
			conn.Close()
			<-n.slots
		})
	}
}

// reset closes a connection so that the program sees an error, and not the regular end of a stream.
func reset(conn *net.TCPConn) {
	_ = conn.SetLinger(0) // fails only if the connection is closed
	conn.Close()
}

// Close ends all connections. It returns sooner if the container has already stopped.
func (n *Network) Close() {
	for _, l := range n.listeners {
		l.Close()
	}
	timer := time.AfterFunc(drainTimeout, n.cancel)
	n.running.Wait()
	timer.Stop()
	n.cancel()
}

func (n *Network) log(err error) {
	if n.config.Log == nil || errors.Is(err, context.Canceled) {
		return
	}
	n.logMu.Lock()
	defer n.logMu.Unlock()
	if time.Since(n.loggedSince) > logInterval {
		n.logged, n.loggedSince = nil, time.Now()
	}
	if line := err.Error(); len(n.logged) < maxLogLines && !slices.Contains(n.logged, line) {
		n.logged = append(n.logged, line)
		n.config.Log(line)
	}
}

// allows reports whether the manifest lists the host and port of o with one of the schemes.
func (n *Network) allows(o origin.Origin, schemes ...string) bool {
	for _, rule := range n.config.Egress.Rules() {
		for _, o.Scheme = range schemes {
			if rule.Allows(o) {
				return true
			}
		}
	}
	return false
}
