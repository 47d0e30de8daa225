//go:build linux

package internet

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

const (
	acmePort, managementPort = 14000, 15000

	pebbleSettings = `{"pebble": {
	"listenAddress": ":%d", "managementListenAddress": ":%d",
	"certificate": "api.pem", "privateKey": "api.key",
	"httpPort": 80, "tlsPort": 443,
	"retryAfter": {"authz": 1, "order": 1},
	"keyAlgorithm": "ecdsa",
	"profiles": {"default": {"description": "90 days", "validityPeriod": 7776000}}
}}`
)

// authority is a running Pebble.
type authority struct {
	node  *lab.Node
	roots *x509.CertPool // verify the certificates that it issues
}

func startAuthority(ctx context.Context, l *lab.Lab, root *Provider) (*authority, error) {
	resolver, errResolver := l.Node("ca-resolver", "wdc")
	node, errNode := l.Node("ca", "wdc")
	if err := errors.Join(errResolver, errNode); err != nil {
		return nil, err
	}

	// A CA hardly caches, so that it sees new records.
	if err := startResolver(ctx, resolver, root, "cache-max-ttl: 60\ncache-max-negative-ttl: 0"); err != nil {
		return nil, err
	}

	_, err := node.Run(ctx, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
		"-keyout", "api.key", "-out", "api.pem", "-subj", "/CN=pebble", "-addext", "subjectAltName=IP:"+node.Addr().String())
	if err := errors.Join(
		err,
		os.WriteFile(filepath.Join(node.Dir, "pebble.json"), fmt.Appendf(nil, pebbleSettings, acmePort, managementPort), 0o600),
		node.StartProgram("env", "PEBBLE_VA_NOSLEEP=1", "pebble", "-config", "pebble.json", "-dnsserver", resolver.Addr().String()+":53"),
	); err != nil {
		return nil, err
	}

	a := &authority{node: node, roots: x509.NewCertPool()}
	return a, cluster.Until(ctx, startTimeout, "wait for Pebble", func() error {
		certificate, err := node.Run(ctx, "curl", "-fsS", "--noproxy", "*", "--cacert", "api.pem", a.url(managementPort, "/roots/0"))
		a.roots.AppendCertsFromPEM([]byte(certificate))
		return err
	})
}

func (a *authority) url(port int, path string) string {
	return fmt.Sprintf("https://%s:%d%s", a.node.Addr(), port, path)
}

func (a *authority) apiCertificate() string { return filepath.Join(a.node.Dir, "api.pem") }
