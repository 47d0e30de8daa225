package network

import (
	"net/netip"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// maxNames limits the memory of a program that looks up ever new names. It is less than the size of standInRange.
const maxNames = 8192

// standInRange has the addresses of names without a usable address of their own. RFC 2544 reserves it for tests.
var standInRange = netip.MustParsePrefix("198.18.0.0/15")

// nameTable gives each host name an IPv4 address that no other name has. The address only identifies the name, which the
// node resolves again for each connection, so a program may cache it for any time.
type nameTable struct {
	mu          sync.Mutex
	names       simplelru.LRUCache[netip.Addr, string]
	addresses   map[string]netip.Addr
	lastStandIn netip.Addr
}

func newNameTable() *nameTable {
	t := &nameTable{addresses: map[string]netip.Addr{}, lastStandIn: standInRange.Addr()}
	t.names, _ = simplelru.NewLRU(maxNames, func(_ netip.Addr, name string) { delete(t.addresses, name) }) // the size is valid
	return t
}

// assign returns the address of a name. It prefers one of its actual addresses, because some programs refuse to connect to
// reserved ranges.
func (t *nameTable) assign(name string, actual []string) netip.Addr {
	t.mu.Lock()
	defer t.mu.Unlock()
	address, ok := t.addresses[name]
	if !ok {
		address = t.unusedAddress(actual)
		t.addresses[name] = address
	}
	t.names.Add(address, name)
	return address
}

func (t *nameTable) unusedAddress(actual []string) netip.Addr {
	for _, text := range actual {
		if a, _ := netip.ParseAddr(text); a.Is4() && a.IsGlobalUnicast() && !t.names.Contains(a) {
			return a
		}
	}
	for {
		t.lastStandIn = t.lastStandIn.Next()
		if !standInRange.Contains(t.lastStandIn) {
			t.lastStandIn = standInRange.Addr()
		} else if !t.names.Contains(t.lastStandIn) {
			return t.lastStandIn
		}
	}
}

// nameOf returns the name that has an address, or else the address as text.
func (t *nameTable) nameOf(address netip.Addr) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if name, ok := t.names.Get(address); ok {
		return name
	}
	return address.String()
}
