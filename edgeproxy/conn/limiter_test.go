package conn

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestIPv6AddressesInOne64PrefixCountAsOneClient(t *testing.T) {
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"192.0.2.1", "192.0.2.2", false},
		{"192.0.2.1", "::ffff:192.0.2.1", true},
		{"2001:db8::1", "2001:db8::ffff:2", true},
		{"2001:db8::1", "2001:db8:0:1::1", false},
		{"fe80::1%eth0", "fe80::1", true},
	} {
		equal(t, c.a+" "+c.b, ClientOf(netip.MustParseAddr(c.a)) == ClientOf(netip.MustParseAddr(c.b)), c.same)
	}
}

func TestConnectionLimitIsCappedByFileLimit(t *testing.T) {
	for _, c := range []struct {
		files uint64
		most  int
		want  int
	}{{0, 100, 100}, {1024, 20_000, 512}, {64, 20_000, 32}, {524_288, 20_000, 20_000}, {10_000, 20_000, 9488}, {1, 5, 1}} {
		equal(t, fmt.Sprint(c.files, " files"), capConnsToFileLimit(c.files, c.most), c.want)
	}
}
