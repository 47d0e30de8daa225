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
	lookupEvery = 30 * time.Second // interval between DNS lookups of the configured peers
	lookupTime  = 2 * time.Second  // timeout for all lookups together
)

// contacts lists candidate peer addresses from the peers setting and from the join response. It is not safe for
// concurrent use.
type contacts struct {
	names  []string // "HOST:PORT"
	join   []seed
	knows  func(seed) bool // reports whether a seed is obsolete because its node is known or removed
	found  []netip.AddrPort
	lookup time.Time // time of the last DNS lookup
}

// addrs returns the candidate addresses. It may block on DNS lookups.
func (c *contacts) addrs() []netip.AddrPort {
	if len(c.names) > 0 && time.Since(c.lookup) >= lookupEvery {
		c.lookup = time.Now()
		if found := resolve(c.names); len(found) > 0 {
			c.found = found
		}
	}
	list := slices.Clone(c.found)
	for _, s := range c.join {
		if addr, err := netip.ParseAddrPort(s.Addr); err == nil && !c.knows(s) {
			list = append(list, addr)
		}
	}
	return list
}

// resolve resolves HOST:PORT names and skips those that fail.
func resolve(names []string) (found []netip.AddrPort) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTime)
	defer cancel()
	for _, name := range names {
		host, text, err := net.SplitHostPort(name)
		port, perr := strconv.ParseUint(text, 10, 16)
		if err != nil || perr != nil {
			continue // already validated by package configs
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
func Contacts(peers []string, join []seed, view func() *perigee.View) func() []netip.AddrPort {
	c := &contacts{names: peers, join: join, knows: func(s seed) bool {
		v := view()
		return v.Desired.Revoked[s.ID] || v.Observed.Nodes[s.ID] != nil
	}}
	return c.addrs
}
