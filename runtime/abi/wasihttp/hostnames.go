package wasihttp

import (
	"net/netip"
	"slices"
)

// hostNames assigns placeholder addresses. Guests connect by IP address, but the manifest allows host names. Each name
// therefore gets a placeholder, and the real DNS lookup happens only on connect. The zero value is ready to use.
//
// The range is far larger than the table, so a guest that has kept the address of a forgotten name fails to connect instead
// of reaching the next host.
type hostNames struct {
	entries []hostName // least recently used first
	last    netip.Addr
}

type hostName struct {
	name string
	addr netip.Addr
}

// placeholderRange is reserved for benchmarking (RFC 2544).
var placeholderRange = netip.MustParsePrefix("198.18.0.0/15")

const (
	maxHostNames     = 1000
	maxHostNameBytes = 255
)

// placeholder returns the address that stands for a name.
func (t *hostNames) placeholder(name string) netip.Addr {
	if e, ok := t.use(func(e hostName) bool { return e.name == name }); ok {
		return e.addr
	}

	if len(t.entries) == maxHostNames {
		t.entries = t.entries[1:]
	}
	addr := t.nextAddress()
	t.entries = append(t.entries, hostName{name, addr})
	return addr
}

func (t *hostNames) nextAddress() netip.Addr {
	for {
		t.last = t.last.Next()
		if !placeholderRange.Contains(t.last) {
			t.last = placeholderRange.Addr().Next()
		}
		if !slices.ContainsFunc(t.entries, func(e hostName) bool { return e.addr == t.last }) {
			return t.last
		}
	}
}

// name reverses placeholder.
func (t *hostNames) name(addr netip.Addr) (string, bool) {
	e, ok := t.use(func(e hostName) bool { return e.addr == addr })
	return e.name, ok
}

// use finds an entry and moves it to the end.
func (t *hostNames) use(matches func(hostName) bool) (hostName, bool) {
	i := slices.IndexFunc(t.entries, matches)
	if i < 0 {
		return hostName{}, false
	}

	e := t.entries[i]
	t.entries = append(slices.Delete(t.entries, i, i+1), e)
	return e, true
}
