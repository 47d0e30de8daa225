//go:build linux

package paths

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// The routes of the function that Shop.Deploy deploys.
const (
	Page     = "/"         // needs no data
	Checkout = "/checkout" // makes five queries, one after another
)

// Shop is a cluster with one node each in fra, wdc and syd, at their published distances. Its database is a plain HTTP
// server on another machine in fra.
type Shop struct {
	*cluster.Cluster
	Nodes   map[perigee.Region]*cluster.Member
	Clients map[perigee.Region]*http.Client // on each node's machine

	database    *http.Server
	databaseURL string

	mu          sync.Mutex // guards connections
	connections map[netip.Addr]int
}

// StartShop starts the nodes and the database. The caller must close the Shop.
func StartShop(ctx context.Context, binary string) (*Shop, error) {
	l, err := lab.New(lab.Config{Binary: binary, Bandwidth: bandwidth})
	if err != nil {
		return nil, err
	}
	s := &Shop{
		Nodes:       map[perigee.Region]*cluster.Member{},
		Clients:     map[perigee.Region]*http.Client{},
		connections: map[netip.Addr]int{},
		database:    &http.Server{},
	}
	if err := s.start(ctx, l); err != nil {
		return nil, errors.Join(err, s.database.Close(), l.Close())
	}
	return s, nil
}

func (s *Shop) start(ctx context.Context, l *lab.Lab) (err error) {
	if s.Cluster, err = cluster.Create(ctx, l, "fra-1", "fra"); err != nil {
		return err
	}
	for _, region := range []perigee.Region{"wdc", "syd"} {
		if _, err := s.Join(ctx, perigee.NodeID(region+"-1"), region, lab.NodeConfig{}); err != nil {
			return err
		}
	}
	address, err := s.startDatabase()
	if err != nil {
		return err
	}
	for _, m := range s.Members() {
		if err := cluster.WaitInSync(ctx, time.Minute, s.Members()...); err != nil { // a node must know its peers to find them again
			return err
		}
		if err := allowOutbound(ctx, m, address); err != nil {
			return err
		}
		s.Nodes[m.Region], s.Clients[m.Region] = m, m.Gateway()
		s.Clients[m.Region].Transport.(*http.Transport).MaxIdleConnsPerHost = 100
	}
	return cluster.WaitInSync(ctx, time.Minute, s.Members()...)
}

// allowOutbound restarts a node with permission for its functions to connect to an address.
func allowOutbound(ctx context.Context, m *cluster.Member, address string) error {
	path := filepath.Join(m.Dir, "node.toml")
	settings, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	settings = append(fmt.Appendf(nil, "outbound_allow = [%q]\n", address), settings...)
	return errors.Join(os.WriteFile(path, settings, 0o600), m.Stop(ctx), m.Restart(ctx))
}

func (s *Shop) startDatabase() (address string, err error) {
	machine, err := s.Lab.Node("database", "fra")
	if err != nil {
		return "", err
	}
	address = netip.AddrPortFrom(machine.Addr(), directPort).String()
	ln, err := machine.Listen(address)
	if err != nil {
		return "", err
	}
	s.databaseURL = "http://" + address
	s.database.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	s.database.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateNew {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.connections[c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()]++
		}
	}
	go func() { _ = s.database.Serve(ln) }() // ends with Close
	return address, nil
}

// Connections returns the number of connections that the database has accepted from a region's node.
func (s *Shop) Connections(from perigee.Region) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.connections[s.Nodes[from].Addr()]
}

// Deploy deploys a function with the routes Page and Checkout, and the given keys of [placement].
func (s *Shop) Deploy(ctx context.Context, name, placement string) error {
	manifest := fmt.Sprintf("outbound = [%q]\n[placement]\n%s", s.databaseURL, placement)
	return s.DeployModule(ctx, name, wasmtest.CallingHandler("GET "+s.databaseURL+"/", 5), manifest)
}

// DeployModule deploys a function through the node in syd, and waits until it is warm.
func (s *Shop) DeployModule(ctx context.Context, name string, wasm []byte, manifest string) error {
	via := s.Nodes["syd"]
	f, err := cluster.NewFunction(filepath.Join(via.Dir, "functions", name), name, wasm, manifest, nil)
	if err != nil {
		return err
	}
	operator, err := s.Operator(ctx, via)
	if err != nil {
		return err
	}
	d, err := f.Deploy(ctx, operator)
	if err != nil {
		return err
	}
	return errors.Join(cluster.WaitInSync(ctx, time.Minute, s.Members()...), cluster.WaitWarm(ctx, time.Minute, name, d.Revision, s.Members()...))
}

// Visit is one successful request.
type Visit struct {
	Path        string
	From, RanIn perigee.Region
	Took        time.Duration
}

// visitInterval makes three requests a second for each route and region.
const visitInterval = time.Second / 3

// Visits calls both routes of a function from each of the regions for the given time, without waiting for earlier
// responses. Any status but 200 is an error.
func (s *Shop) Visits(ctx context.Context, function string, d time.Duration, from ...perigee.Region) (visits []Visit, failed error) {
	var (
		mu sync.Mutex // guards visits and failed
		wg sync.WaitGroup
	)
	for i := 0; i < int(d/visitInterval) && ctx.Err() == nil; i++ {
		for _, region := range from {
			for _, path := range []string{Page, Checkout} {
				wg.Go(func() {
					v, err := s.visit(ctx, function, path, region)
					mu.Lock()
					defer mu.Unlock()
					failed = errors.Join(failed, err)
					if err == nil {
						visits = append(visits, v)
					}
				})
			}
		}
		time.Sleep(visitInterval)
	}
	wg.Wait()
	return visits, errors.Join(failed, ctx.Err())
}

func (s *Shop) visit(ctx context.Context, function, path string, from perigee.Region) (Visit, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+function+".lab"+path, nil)
	if err != nil {
		return Visit{}, err
	}
	began := time.Now()
	resp, err := s.Clients[from].Do(r)
	if err != nil {
		return Visit{}, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s from %s: %s: %s", r.URL, from, resp.Status, text)
	}
	receipt, _ := edgeproxy.ReceiptOf(resp.Header)
	return Visit{Path: path, From: from, RanIn: receipt.Region, Took: time.Since(began)}, err
}

// Close stops the nodes and the database.
func (s *Shop) Close() error {
	for _, c := range s.Clients {
		c.CloseIdleConnections()
	}
	return errors.Join(s.database.Close(), s.Lab.Close())
}
