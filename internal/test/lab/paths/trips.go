//go:build linux

package paths

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// Distances from the node in Sydney.
const (
	SydneyRTT = 250 * time.Millisecond // to the node in Frankfurt
	OriginRTT = 115 * time.Millisecond // to the HTTPS origin
)

// tripsProgram calls the origin for /origin, asks for a replay in Frankfurt for /replay, and otherwise returns a cacheable page.
const tripsProgram = `export default async (request, env) => {
  const path = new URL(request.url).pathname
  if (path === '/origin') return fetch(env.ORIGIN)
  if (path === '/replay' && request.headers.get('Perigee-Region') !== 'fra') {
    return new Response(null, { status: 409, headers: { 'Perigee-Replay': 'region=fra', 'Perigee-Replay-Cache': '/replay; max-age=60' } })
  }
  return new Response('page', { headers: { 'Cache-Control': 'max-age=600' } })
}
`

// Trips is a cluster with nodes in fra and syd, and an HTTPS origin. It has these functions:
//
//	sink      reads its request; pinned to fra
//	resident  the same, with its residency in fra
//	near      tripsProgram, pinned to syd
//	both      tripsProgram, pinned to both regions
//	pinned    tripsProgram and the file site.css; pinned to fra, with files and cache exempt
type Trips struct {
	*cluster.Cluster
	Sydney *cluster.Member

	origin    http.Server
	rootsFile string // holds the origin's certificate
}

// StartTrips starts the nodes and the origin, and deploys the functions. The caller must close the result.
func StartTrips(ctx context.Context, binary string) (*Trips, error) {
	roots, err := os.CreateTemp("", "perigee-roots-")
	if err != nil {
		return nil, err
	}
	_ = roots.Close() // nothing was written
	t := &Trips{rootsFile: roots.Name()}
	l, err := lab.New(lab.Config{Binary: binary, Bandwidth: bandwidth, Env: []string{"SSL_CERT_FILE=" + t.rootsFile}})
	if err != nil {
		return nil, errors.Join(err, os.Remove(t.rootsFile))
	}
	if err := t.start(ctx, l); err != nil {
		return nil, errors.Join(err, t.origin.Close(), l.Close(), os.Remove(t.rootsFile))
	}
	return t, nil
}

func (t *Trips) start(ctx context.Context, l *lab.Lab) (err error) {
	https := []string{"--https", ":" + strconv.Itoa(httpsPort)}
	if t.Cluster, err = cluster.Create(ctx, l, "fra-1", "fra", https...); err != nil {
		return err
	}
	if t.Sydney, err = t.Join(ctx, "syd-1", "syd", lab.NodeConfig{}, https...); err != nil {
		return err
	}
	l.Link(t.Members()[0].Node, t.Sydney.Node, lab.LinkConfig{RTT: SydneyRTT})
	address, err := t.startOrigin()
	if err != nil {
		return err
	}
	if err := cluster.WaitInSync(ctx, time.Minute, t.Members()...); err != nil {
		return err
	}
	if err := allowOutbound(ctx, t.Sydney, address); err != nil {
		return err
	}
	if err := cluster.WaitInSync(ctx, time.Minute, t.Members()...); err != nil {
		return err
	}
	const wasm, js = "wasm = \"f.wasm\"\n", "source = \"app.js\"\n"
	for name, manifest := range map[string]string{
		"sink":     wasm + `placement.pin = ["fra"]`,
		"resident": wasm + `placement.residency = ["fra"]`,
		"near":     js + fmt.Sprintf("outbound = [%q]\nenv.ORIGIN = %[1]q\nplacement.pin = [\"syd\"]", "https://"+address),
		"both":     js + `placement.pin = ["fra", "syd"]`,
		"pinned":   js + "files = \"public\"\ncache.enabled = true\n" + `placement = { pin = ["fra"], pin_exempt = ["files", "cache"] }`,
	} {
		if err := t.deploy(ctx, name, manifest); err != nil {
			return err
		}
	}
	return cluster.WaitInSync(ctx, time.Minute, t.Members()...)
}

func (t *Trips) startOrigin() (address string, err error) {
	machine, err := t.Lab.Node("origin", "tok")
	if err != nil {
		return "", err
	}
	t.Lab.Link(t.Sydney.Node, machine, lab.LinkConfig{RTT: OriginRTT})
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return "", err
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{machine.Addr().AsSlice()}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		return "", err
	}
	if err := os.WriteFile(t.rootsFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		return "", err
	}
	address = netip.AddrPortFrom(machine.Addr(), directPort).String()
	ln, err := machine.Listen(address)
	if err != nil {
		return "", err
	}
	t.origin.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	t.origin.TLSConfig = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}}
	go func() { _ = t.origin.ServeTLS(ln, "", "") }() // ends with Close
	return address, nil
}

// deploy uses the command line, which builds JavaScript and waits for the replicas.
func (t *Trips) deploy(ctx context.Context, name, manifest string) error {
	first := t.Members()[0]
	dir := filepath.Join(first.Dir, "functions", name)
	if err := errors.Join(
		os.MkdirAll(filepath.Join(dir, "public"), 0o755),
		os.WriteFile(filepath.Join(dir, "perigee.toml"), fmt.Appendf(nil, "name = %q\n%s\n", name, manifest), 0o644),
		os.WriteFile(filepath.Join(dir, "f.wasm"), wasmtest.DrainingHandler(0), 0o644),
		os.WriteFile(filepath.Join(dir, "app.js"), []byte(tripsProgram), 0o644),
		os.WriteFile(filepath.Join(dir, "public", "site.css"), []byte("p { margin: 0 }\n"), 0o644),
	); err != nil {
		return err
	}
	_, err := first.Exec(ctx, "deploy", dir)
	return err
}

// Close stops the nodes and the origin.
func (t *Trips) Close() error {
	return errors.Join(t.origin.Close(), t.Lab.Close(), os.Remove(t.rootsFile))
}
