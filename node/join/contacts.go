package join

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	dnsLookupInterval = 30 * time.Second // interval between DNS lookups of the configured peers
	dnsLookupTimeout  = 2 * time.Second  // timeout for all lookups together
)

// peerAddressList lists candidate peer addresses from the peers setting and from the join response. It is not safe for
// concurrent use.
type peerAddressList struct {
	configuredPeers []string // "HOST:PORT"
	joinSeeds       []seedPeer
	isObsoleteSeed  func(seedPeer) bool // reports whether an address from the join is no longer needed, because its node is known or removed
	resolved        []netip.AddrPort
	lastLookup      time.Time // time of the last DNS lookup
}

// addrs returns the candidate addresses. It may block on DNS lookups.
func (c *peerAddressList) addrs() []netip.AddrPort {
	if len(c.configuredPeers) > 0 && time.Since(c.lastLookup) >= dnsLookupInterval {
		c.lastLookup = time.Now()
		if found := resolveHostPorts(c.configuredPeers); len(found) > 0 {
			c.resolved = found
		}
	}
	list := slices.Clone(c.resolved)
	for _, s := range c.joinSeeds {
		if addr, err := netip.ParseAddrPort(s.Addr); err == nil && !c.isObsoleteSeed(s) {
			list = append(list, addr)
		}
	}
	return list
}

// resolveHostPorts resolves HOST:PORT names and skips those that fail.
func resolveHostPorts(names []string) (found []netip.AddrPort) {
	ctx, cancel := context.WithTimeout(context.Background(), dnsLookupTimeout)
	defer cancel()
	for _, name := range names {
		host, text, err := net.SplitHostPort(name)
		port, perr := strconv.ParseUint(text, 10, 16)
		if err != nil || perr != nil {
			continue // unreachable: package configs has validated the address
		}
		ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		if err != nil {
			continue // retried at the next lookup
		}
		for _, ip := range ips {
			found = append(found, netip.AddrPortFrom(ip.Unmap(), uint16(port)))
		}
	}
	return found
}

// Contacts returns a function that lists candidate peer addresses from the peers setting and the join seeds. The
// function is not safe for concurrent use.
func Contacts(peers []string, join []seedPeer, view func() *perigee.View) func() []netip.AddrPort {
	c := &peerAddressList{
		configuredPeers: peers,
		joinSeeds:       join,
		isObsoleteSeed: func(s seedPeer) bool {
			v := view()
			return v.Desired.Revoked[s.ID] || v.Observed.Nodes[s.ID] != nil
		},
	}
	return c.addrs
}
