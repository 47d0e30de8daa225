//go:build linux

// Package internet adds to a lab what stands between a visitor and a cluster: a DNS provider, an Unbound resolver in each
// region, and the ACME server Pebble, which validates every order. No resolver knows another root than the provider.
//
// The lab owns the processes. Close ends the provider's goroutines.
package internet

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
)

// Internet holds the running services. It is safe for concurrent use.
type Internet struct {
	*Provider
	Visitors    []*Visitor // in the order of their regions
	GeoDatabase string     // the path of a city database that locates the visitors

	ca *authority
}

// Start starts the services, and a visitor in each region. The programs unbound and pebble must be on PATH.
func Start(ctx context.Context, l *lab.Lab, regions ...perigee.Region) (*Internet, error) {
	provider, err := startProvider(l)
	if err != nil {
		return nil, err
	}

	in := &Internet{Provider: provider, GeoDatabase: filepath.Join(provider.node.Dir, "city.mmdb")}
	if in.ca, err = startAuthority(ctx, l, provider); err == nil {
		err = in.addVisitors(ctx, l, regions, in.ca.roots)
	}
	if err != nil {
		provider.Close()
		return nil, err
	}
	return in, nil
}

func (in *Internet) addVisitors(ctx context.Context, l *lab.Lab, regions []perigee.Region, roots *x509.CertPool) error {
	for i, region := range regions {
		// Gateways locate and measure whole networks, so each visitor needs its own.
		addr := netip.AddrFrom4([4]byte{198, 19, byte(i), 1})
		node, err := l.NodeWithConfig("users-"+string(region), region, lab.NodeConfig{Addr: addr})
		if err != nil {
			return err
		}
		if err := startResolver(ctx, node, in.Provider, ""); err != nil {
			return err
		}
		in.Visitors = append(in.Visitors, &Visitor{Node: node, roots: roots})
	}
	return os.WriteFile(in.GeoDatabase, cityDatabase(in.Visitors), 0o600)
}

// ACMEFlags returns the flags with which a new cluster gets its certificates from Pebble.
func (in *Internet) ACMEFlags() []string {
	return []string{"--acme-email", "ops@example.com", "--acme-directory", in.ca.url(acmePort, "/dir"), "--acme-roots", in.ca.apiCertificate()}
}

// Connect makes the programs of a machine use the first visitor's resolver.
func (in *Internet) Connect(machine *lab.Node) error {
	file := filepath.Join(in.node.Dir, machine.Name+".resolv.conf")
	if err := os.WriteFile(file, fmt.Appendf(nil, "nameserver %s\n", in.Visitors[0].Addr()), 0o644); err != nil {
		return err
	}
	return machine.ReplaceFile("/etc/resolv.conf", file)
}
