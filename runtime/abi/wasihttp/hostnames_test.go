package wasihttp

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestHostNamesNeverRunOutAndKeepThoseInUse(t *testing.T) {
	var names hostNames
	used, unused := names.placeholder("used"), names.placeholder("unused")
	expect := func(addr netip.Addr, want string) {
		t.Helper()
		if got, _ := names.name(addr); got != want || !placeholderRange.Contains(addr) {
			t.Fatalf("%v stands for %q, want %q", addr, got, want)
		}
	}

	for i := range 2 * maxHostNames {
		name := fmt.Sprint("host", i)
		expect(names.placeholder(name), name)
		expect(used, "used")
	}
	expect(unused, "")

	names.last = netip.MustParseAddr("198.19.255.255")
	expect(names.placeholder("wrapped"), "wrapped")
	expect(used, "used")
}
