//go:build linux

package internet

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

const (
	startTimeout   = time.Minute
	connectTimeout = 5 * time.Second // for each address of a host
)

// Visitor is a machine that runs its own resolver, and trusts only Pebble.
type Visitor struct {
	*lab.Node
	roots *x509.CertPool
}

// NewTransport returns a transport without connections, which prefers HTTP/2.
func (v *Visitor) NewTransport() *http.Transport {
	return &http.Transport{
		DialContext:       v.dialHost,
		TLSClientConfig:   &tls.Config{RootCAs: v.roots},
		ForceAttemptHTTP2: true,
	}
}

// dialHost tries the next address of a host only if TCP does not connect.
func (v *Visitor) dialHost(ctx context.Context, network, hostPort string) (conn net.Conn, err error) {
	host, port, err := net.SplitHostPort(hostPort)
	if err != nil {
		return nil, err
	}

	addrs, err := lookUp(ctx, v.Node, host)
	for _, addr := range addrs {
		attempt, cancel := context.WithTimeout(ctx, connectTimeout)
		conn, err = v.Dial(attempt, network, net.JoinHostPort(addr.String(), port))
		cancel()
		if err == nil {
			break
		}
	}
	return conn, err
}

// lookUp asks the resolver that runs on a machine.
func lookUp(ctx context.Context, machine *lab.Node, host string) ([]netip.Addr, error) {
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return machine.Dial(ctx, network, machine.Addr().String()+":53")
	}}
	return resolver.LookupNetIP(ctx, "ip4", host+".")
}

// By default, Unbound avoids a name server for 15 minutes after an outage, which is longer than a test waits.
const resolverSettings = `server:
interface: %s
directory: %q
access-control: 198.18.0.0/15 allow
root-hints: hints
module-config: iterator
infra-host-ttl: 10
incoming-num-tcp: 100
do-ip6: no
use-syslog: no
username: ""
chroot: ""
pidfile: ""
%s
`

func startResolver(ctx context.Context, machine *lab.Node, root *Provider, moreSettings string) error {
	config := filepath.Join(machine.Dir, "unbound.conf")
	if err := errors.Join(
		os.WriteFile(filepath.Join(machine.Dir, "hints"), []byte(root.rootHints()), 0o600),
		os.WriteFile(config, fmt.Appendf(nil, resolverSettings, machine.Addr(), machine.Dir, moreSettings), 0o600),
		machine.StartProgram("unbound", "-d", "-c", config),
	); err != nil {
		return err
	}

	return cluster.Until(ctx, startTimeout, "wait for the resolver of "+machine.Name, func() error {
		_, err := lookUp(ctx, machine, "root.example.net")
		return err
	})
}
