package egress

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

// echoRecords adds SRV and TXT records, which repeat the queried name, to a fake resolver.
type echoRecords struct{ *names }

func (echoRecords) LookupSRV(_ context.Context, _, _, name string) (string, []*net.SRV, error) {
	return "", []*net.SRV{{Priority: 1, Weight: 2, Port: 3, Target: name}}, nil
}

func (echoRecords) LookupTXT(_ context.Context, name string) ([]string, error) {
	return []string{name}, nil
}

func TestResolveExposesOnlyAllowedNamesAndAddresses(t *testing.T) {
	allowed, err := origin.ParseNetwork("127.0.0.2:5432")
	if err != nil {
		t.Fatal(err)
	}
	resolver := one("db.shop.test", "127.0.0.1", "127.0.0.2")
	resolver.sets["api.test"] = resolver.sets["db.shop.test"]
	e := newEgress(t, Config{Resolver: echoRecords{resolver}, Guard: Guard{Allow: []origin.Network{allowed}}})
	tr := newTransport(t, e, "tcp://*.shop.test:5432", "https://api.test", "fn:other")
	for _, tt := range []struct{ recordType, name, want string }{
		{"IP", "DB.shop.test", "127.0.0.2"},
		{"SRV", "_db._tcp.db.shop.test", "1 2 3 _db._tcp.db.shop.test"},
		{"TXT", "api.test", "api.test"},
		{"IP", "api.test", "denied"}, // No address is allowed with port 443.
		{"TXT", "data.api.test", "denied"},
		{"SRV", "_db._tcp.elsewhere.test", "denied"},
		{"TXT", "other", "denied"},
	} {
		records, err := tr.Resolve(t.Context(), tt.recordType, tt.name)
		got := strings.Join(records, ", ")
		if errors.As(err, new(*DeniedError)) {
			got += "denied"
		}
		if got != tt.want {
			t.Errorf("%s %s: got %q, %v; want %q", tt.recordType, tt.name, got, err, tt.want)
		}
	}
}
