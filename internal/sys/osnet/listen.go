package osnet

import (
	"errors"
	"net"
	"net/netip"
	"sync"
)

// This file opens sockets in a way that also works on a machine without IPv4.
//
// If 127.0.0.1 does not exist, package net concludes that dual-stack sockets do not work, and opens an IPv4 socket for
// every wildcard address, even for "[::]:443". No client could connect to it.

// Loopback returns 127.0.0.1, or ::1 if the machine has only that loopback address.
func Loopback() netip.Addr {
	if ipv6Only() {
		return netip.IPv6Loopback()
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}

// ListenTCP is like net.Listen for the network "tcp".
func ListenTCP(addr string) (net.Listener, error) {
	wildcard, ok := ipv6Wildcard(addr)
	if !ok {
		return net.Listen("tcp", addr)
	}
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(wildcard))
	if err != nil {
		return nil, err
	}
	return l, nil
}

// ListenUDP is like net.ListenPacket for the network "udp".
func ListenUDP(addr string) (net.PacketConn, error) {
	wildcard, ok := ipv6Wildcard(addr)
	if !ok {
		return net.ListenPacket("udp", addr)
	}
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(wildcard))
	if err != nil {
		return nil, err
	}
	return c, nil
}

// ipv6Wildcard returns the address to use instead of a wildcard address on a machine without IPv4.
func ipv6Wildcard(addr string) (_ netip.AddrPort, ok bool) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || (host != "" && host != "0.0.0.0" && host != "::") || !ipv6Only() {
		return netip.AddrPort{}, false
	}
	wildcard, err := netip.ParseAddrPort("[::]:" + port)
	return wildcard, err == nil
}

var ipv6Only = sync.OnceValue(func() bool {
	err := probe("127.0.0.1:0")
	return (errors.Is(err, EADDRNOTAVAIL) || errors.Is(err, EAFNOSUPPORT)) && probe("[::1]:0") == nil
})

func probe(addr string) error {
	c, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	return c.Close()
}
