package geo

import (
	"flag"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
)

var referenceDatabase = flag.String("reference", "", "a database from another provider, with which to compare the embedded table")

// These networks are registered in the United States. Cloudflare's resolver sends no client subnet.
func TestEmbeddedTableLocatesNetworksWhereTheyAreUsed(t *testing.T) {
	l := New(Config{})
	for _, addr := range []string{"162.158.84.1", "162.158.110.1", "3.64.0.1", "18.192.0.1", "2a05:d014::1"} {
		if got := l.Locate(netip.MustParseAddr(addr)).Country; got != "DE" {
			t.Errorf("%s is used in Frankfurt, but located in %q", addr, got)
		}
	}
}

// The sample consists of the /24 networks that the reference places in the EU.
func TestEmbeddedTableKeepsEuropeansInEurope(t *testing.T) {
	if *referenceDatabase == "" {
		t.Skip("differential test: run `make geo-accuracy REFERENCE=FILE` with a second database")
	}
	reference, _, err := readDatabase(*referenceDatabase, 0)
	if err != nil {
		t.Fatal(err)
	}

	l := New(Config{})
	fra, _ := perigee.BuiltinRegions().Lookup("fra")
	wdc, _ := perigee.BuiltinRegions().Lookup("wdc")
	for _, sample := range []struct {
		name       string
		blocks     []string
		step       uint32 // take one of this many networks
		maxPercent float64
	}{
		{"cloudflare", []string{"162.158.0.0/15", "172.64.0.0/13", "141.101.64.0/18", "108.162.192.0/18"}, 1, 1},
		{"aws", []string{"3.0.0.0/8", "18.128.0.0/9", "52.0.0.0/10", "54.64.0.0/11"}, 1, 1},
		{"all", []string{"0.0.0.0/0"}, 17, 1.5},
	} {
		networks, overseas := 0, 0
		for _, addr := range sampleNetworks(sample.blocks, sample.step) {
			if actual, _ := reference.find(addr); !slices.Contains(Groups(actual.Country), "eu27") {
				continue
			}
			networks++
			if at := l.Locate(addr).Point; at == nil || at.DistanceKm(wdc.Point) < at.DistanceKm(fra.Point) {
				overseas++
			}
		}

		percent := 100 * float64(overseas) / float64(networks)
		fmt.Printf("geo_%s_overseas_pct %.2f\ngeo_%[1]s_overseas_pct_trials %[3]d\n", sample.name, percent, networks)
		if networks == 0 || percent > sample.maxPercent {
			t.Errorf("%s: %d of %d networks are unknown or nearer to Washington", sample.name, overseas, networks)
		}
	}
}

// sampleNetworks returns an address from every step-th /24 of the IPv4 blocks.
func sampleNetworks(blocks []string, step uint32) (out []netip.Addr) {
	for _, text := range blocks {
		block := netip.MustParsePrefix(text)
		b := block.Addr().As4()
		first := uint32(b[0])<<16 | uint32(b[1])<<8 | uint32(b[2])
		for n := first; n < first+1<<(24-block.Bits()); n += step {
			out = append(out, netip.AddrFrom4([4]byte{byte(n >> 16), byte(n >> 8), byte(n), 1}))
		}
	}
	return out
}
