package conn

import (
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee/internal/sys/machine"
)

// Prefix lengths that identify one client: a full IPv4 address, or the IPv6 network typically assigned to one customer.
const (
	clientPrefixBitsIPv4 = 32
	clientPrefixBitsIPv6 = 64
)

// Limiter limits open client connections across TCP and QUIC. It is safe for concurrent use.
type Limiter struct {
	Most      int // maximum connections in total
	PerClient int // maximum connections per client

	// Proxies carry the requests of many clients, so only Most applies to them.
	Proxies []netip.Prefix

	mu                sync.Mutex // guards the rest
	openConns         int
	openConnsByClient map[netip.Prefix]int
}

// NewLimiter returns a Limiter with the given total and per-client limits.
func NewLimiter(limit, perClient int) *Limiter {
	return &Limiter{Most: limit, PerClient: perClient, openConnsByClient: map[netip.Prefix]int{}}
}

// reservedFileDescriptors is the number of file descriptors reserved for state, bundles, logs, the admin socket, peers
// and origins.
const reservedFileDescriptors = 512

// Openable lowers a connection limit to fit the process's file descriptor limit.
func Openable(limit int) int { return capConnsToFileLimit(machine.OpenFiles(), limit) }

// capConnsToFileLimit lowers a connection limit to fit the given number of file descriptors, which is 0 if
// unknown. At most half of the descriptors are reserved.
func capConnsToFileLimit(files uint64, limit int) int {
	if files == 0 {
		return limit
	}
	return int(min(uint64(limit), max(1, files-min(files/2, reservedFileDescriptors))))
}

// ClientOf returns the prefix that identifies a client, or the zero prefix for an invalid address.
func ClientOf(a netip.Addr) netip.Prefix {
	bits := clientPrefixBitsIPv4
	if a = a.Unmap().WithZone(""); a.Is6() {
		bits = clientPrefixBitsIPv6
	}
	p, _ := a.Prefix(bits) // bits is always in range
	return p
}

// Enter takes a slot from the total limit and reports whether one was free.
func (c *Limiter) Enter() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.openConns >= c.Most {
		return false
	}
	c.openConns++
	return true
}

// Leave releases a slot taken by Enter.
func (c *Limiter) Leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.openConns--
}

// Empty reports whether no connections are open.
func (c *Limiter) Empty() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.openConns == 0
}

// Full reports whether the total connection limit has been reached.
func (c *Limiter) Full() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.openConns >= c.Most
}

// Room reports whether a client's new connection would be within both the total and the per-client limit.
func (c *Limiter) Room(client netip.Prefix) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.openConns < c.Most && c.clientHasRoom(client)
}

// clientHasRoom reports whether a client is below its limit. The caller holds mu.
func (c *Limiter) clientHasRoom(client netip.Prefix) bool {
	return c.openConnsByClient[client] < c.PerClient || slices.ContainsFunc(c.Proxies, client.Overlaps)
}

// EnterClient takes a slot from a client's limit and reports whether one was free. Clients without an address share one
// limit.
func (c *Limiter) EnterClient(client netip.Prefix) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.clientHasRoom(client) {
		return false
	}
	c.openConnsByClient[client]++
	return true
}

// LeaveClient releases a slot taken by EnterClient.
func (c *Limiter) LeaveClient(client netip.Prefix) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.openConnsByClient[client]--
	if c.openConnsByClient[client] == 0 {
		delete(c.openConnsByClient, client)
	}
}

// AddrOf returns the IP of a TCP or UDP address, and the zero Addr for other types.
func AddrOf(a net.Addr) netip.Addr {
	var ap netip.AddrPort
	switch a := a.(type) {
	case *net.TCPAddr:
		ap = a.AddrPort()
	case *net.UDPAddr:
		ap = a.AddrPort()
	}
	return ap.Addr().Unmap().WithZone("")
}
