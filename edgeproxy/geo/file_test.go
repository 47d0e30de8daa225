package geo

import (
	"encoding/binary"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// ipv4Database returns an IPv4-only database with MaxMind's fields, which locates 0.0.0.0/1 in Sydney.
func ipv4Database(kind string) []byte {
	text := func(s string) string { return string([]byte{0x40 | byte(len(s))}) + s }
	double := func(f float64) string {
		return string(binary.BigEndian.AppendUint64([]byte{0x68}, math.Float64bits(f)))
	}
	number := func(n byte) string { return string([]byte{0xa1, n}) }
	object := func(pairs ...string) string {
		s := string([]byte{0xe0 | byte(len(pairs)/2)})
		for i := 0; i < len(pairs); i += 2 {
			s += text(pairs[i]) + pairs[i+1]
		}
		return s
	}
	const tree = "\x00\x00\x11\x00\x00\x01" // one node: the first record on the left, nothing on the right
	return []byte(tree + strings.Repeat("\x00", 16) +
		object("country", object("iso_code", text("AU")), "location", object("latitude", double(-33.9), "longitude", double(151.2))) +
		"\xab\xcd\xefMaxMind.com" +
		object("binary_format_major_version", number(2), "database_type", text(kind), "ip_version", number(4), "node_count", "\xc1\x01", "record_size", number(24)))
}

func TestIPv6ClientIsLocatedByBuiltinTableIfDatabaseHasOnlyIPv4(t *testing.T) {
	for _, kind := range []string{"GeoLite2-City", "GeoLite2-Country"} {
		path := filepath.Join(t.TempDir(), "geo.mmdb")
		if err := os.WriteFile(path, ipv4Database(kind), 0o600); err != nil {
			t.Fatal(err)
		}
		l := New(Config{Databases: []string{path}, Logger: slog.New(slog.DiscardHandler)})
		if p := l.Locate(netip.MustParseAddr("10.66.2.1")); p.Country != "AU" || p.Point == nil || len(l.Problems()) > 0 {
			t.Errorf("%s: %+v, %q", kind, p, l.Problems())
		}
		if p := l.Locate(netip.MustParseAddr("2001:67c:2e8::1")); p.Country != "NL" {
			t.Errorf("%s: an IPv6 address does not fall back to the embedded table: %+v", kind, p)
		}
	}
}

func TestUnusableDatabaseIsReportedUntilReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "geo.mmdb")
	l := New(Config{Databases: []string{path}, Logger: slog.New(slog.DiscardHandler)})
	for _, step := range []struct {
		content []byte
		want    string
	}{{nil, "no such file"}, {[]byte("text"), "located without it"}, {ipv4Database("GeoLite2-City"), ""}, {[]byte("text"), "previous version"}} {
		if step.content != nil {
			if err := os.WriteFile(path, step.content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		l.files[0].reloadIfChanged()
		if got := strings.Join(l.Problems(), ""); !strings.Contains(got, step.want) || (got == "") != (step.want == "") {
			t.Errorf("problems: %q, want %q", got, step.want)
		}
	}
}
