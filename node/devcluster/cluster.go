// Package devcluster runs a real cluster in one process: several nodes, joined by token over real mesh
// connections on loopback UDP, with the latency between their regions applied to every mesh
// packet. `perigee dev` and the tests of a whole cluster run on it.
//
// Each node runs in its own goroutine until Stop, Kill or Close. Separate machines are not simulated:
// the nodes share the CPU, the disk and the clock.
package devcluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster/wan"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
)

// Config describes the cluster to start.
type Config struct {
	Dir     string           // parent of the nodes' data directories
	CodeDir string           // compiled code, shared by the nodes; default <Dir>/code
	Regions []perigee.Region // the region of each node, in order; regions may repeat
	Domain  string           // default "localhost", so that clients need no DNS
	Admit   []string         // argv of the compiler process
	Receipt string           // default detail level of the Perigee-Receipt header; "" = "full"

	IP          netip.Addr // address of the HTTPS listeners; default loopback
	Port        int        // HTTPS port of the first node, incremented for each further node; 0 = any free port
	PlainHTTP   bool       // also open plain HTTP listeners, on any free port
	Disposable  bool       // see node.Config
	Simulated   bool       // see node.Config
	SaveIdleCPU bool       // sets node.Config.Faultless, which holds until the first use of Faults
	NoLatency   bool       // disables the simulated latency

	OutboundAllow  []string // OutboundAllow and the fields below it are passed to node.Config
	TraceEndpoint  string
	TrustedProxies []netip.Prefix
	Containers     worker.ContainerConfig
	MaxPause       time.Duration

	GeoDatabases   []string
	NearerGateway  string
	GatewayDomains map[perigee.NodeID]string

	CanaryDuration time.Duration // duration of a new revision's canary run; default 50 ms
	UnloadDelay    time.Duration // see node.Config

	AccessLog func(join.Dir) io.Writer // returns each node's access log; nil = off
	Configure func(*node.Config)       // changes a node's settings before each start; may be nil
	Logger    *slog.Logger             // nil = slog.Default()
}

// Cluster is a running cluster. Its methods are safe for concurrent use.
type Cluster struct {
	cfg      Config
	network  *wan.Network
	latency  func(from, to perigee.Region) time.Duration
	operator *admin.UserClient
	genesis  []byte
	roots    *x509.CertPool

	hadFault atomic.Bool // see Config.SaveIdleCPU

	mu      sync.Mutex // guards members
	members []*Member  // in start order
}

const (
	nodeReadyTimeout = 60 * time.Second
	drainTimeout     = 5 * time.Second
)

// Start creates a cluster in cfg.Dir and starts its nodes. It returns when all have joined and are in sync.
func Start(ctx context.Context, cfg Config) (_ *Cluster, err error) {
	if len(cfg.Regions) == 0 {
		return nil, errors.New("start a cluster: no region given")
	}
	if cfg.CodeDir == "" {
		cfg.CodeDir = filepath.Join(cfg.Dir, "code")
	}
	if !cfg.IP.IsValid() {
		cfg.IP = osnet.Loopback()
	}
	if cfg.Domain == "" {
		cfg.Domain = "localhost"
	}
	if cfg.CanaryDuration == 0 {
		cfg.CanaryDuration = 50 * time.Millisecond
	}
	if cfg.Receipt == "" {
		cfg.Receipt = "full"
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.Containers.Workerd == nil {
		cfg.Containers.Workerd, _ = workerd.FindForDevelopment() // only a deploy for V8 misses it
	}
	f := &Cluster{cfg: cfg, latency: simulatedLatencyFunc(cfg.NoLatency)}
	f.network = wan.New(f.latency)
	defer func() {
		if err != nil {
			f.Close()
		}
	}()
	if err := f.startFirstNode(ctx); err != nil {
		return nil, err
	}
	for _, region := range cfg.Regions[1:] {
		if _, err := f.Join(ctx, region); err != nil {
			return nil, err
		}
	}
	return f, f.WaitInSync(ctx)
}

func simulatedLatencyFunc(noLatency bool) func(from, to perigee.Region) time.Duration {
	if noLatency {
		return func(_, _ perigee.Region) time.Duration { return 0 }
	}
	return wan.PublishedRTTs().RTTFunc(perigee.BuiltinRegions())
}

// startFirstNode creates the cluster and starts its first node.
func (f *Cluster) startFirstNode(ctx context.Context) error {
	region := f.cfg.Regions[0]
	dir := f.nodeDataDir(0)
	founded, err := join.Create(join.FoundConfig{Dir: dir, Region: region, Domain: f.cfg.Domain}, time.Now())
	if err != nil {
		return err
	}
	f.genesis = founded.Genesis
	socket, err := f.listenMesh(region, anyLoopbackPort())
	if err != nil {
		return err
	}
	m, err := f.startMember(dir, region, socket, f.httpsAddr(0))
	if err != nil {
		return err
	}
	g, _ := m.Genesis()
	web, err := x509.ParseCertificate(g.WebRoot)
	if err != nil {
		return err
	}
	f.roots = x509.NewCertPool()
	f.roots.AddCert(web)
	f.operator, err = admin.NewUserClient(m.Client(), founded.Operator, founded.Genesis)
	if err != nil {
		return err
	}
	return m.waitUntilResponding(ctx)
}

// Join adds a node using a token that the first running node redeems.
func (f *Cluster) Join(ctx context.Context, region perigee.Region) (*Member, error) {
	return f.join(ctx, region, true)
}

// Grow adds a node in each region, and waits until all are in sync. Unlike Join, it redeems the tokens without simulated
// latency. The nodes themselves have it from their first packet, so they never measure a wrong distance.
func (f *Cluster) Grow(ctx context.Context, regions []perigee.Region) error {
	for _, region := range regions {
		if _, err := f.join(ctx, region, false); err != nil {
			return err
		}
	}
	return f.WaitInSync(ctx)
}

func (f *Cluster) join(ctx context.Context, region perigee.Region, redeemFromAfar bool) (*Member, error) {
	f.mu.Lock()
	i := len(f.members)
	f.mu.Unlock()
	spec := admin.TokenSpec{Kind: record.TokenNode, Region: region}
	if i < 3 {
		spec.Roles = []perigee.Role{perigee.RoleSigner, perigee.RoleIssuer}
	}
	token, err := f.Operator().CreateToken(ctx, spec)
	if err != nil {
		return nil, err
	}
	var socket net.PacketConn
	if socket, err = node.ListenMesh(anyLoopbackPort()); err != nil {
		return nil, err
	}
	if redeemFromAfar {
		socket = f.network.Wrap(socket, region)
	}
	dir := f.nodeDataDir(i)
	if _, err := join.Join(ctx, join.JoinConfig{Dir: dir, Token: token, Socket: socket}); err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	if !redeemFromAfar {
		socket = f.network.Wrap(socket, region)
	}
	m, err := f.startMember(dir, region, socket, f.httpsAddr(i))
	if err != nil {
		return nil, err
	}
	return m, m.waitUntilResponding(ctx)
}

func (f *Cluster) nodeDataDir(i int) join.Dir {
	return join.Dir(filepath.Join(f.cfg.Dir, "node"+strconv.Itoa(i+1)))
}

func (f *Cluster) httpsAddr(i int) string {
	if f.cfg.Port == 0 {
		return net.JoinHostPort(f.cfg.IP.String(), "0")
	}
	return net.JoinHostPort(f.cfg.IP.String(), strconv.Itoa(f.cfg.Port+i))
}

func anyLoopbackPort() string { return netip.AddrPortFrom(osnet.Loopback(), 0).String() }

func (f *Cluster) listenMesh(region perigee.Region, addr string) (net.PacketConn, error) {
	c, err := node.ListenMesh(addr)
	if err != nil {
		return nil, err
	}
	return f.network.Wrap(c, region), nil
}

// startMember starts a node from an initialized data directory and adds it to the members.
func (f *Cluster) startMember(dir join.Dir, region perigee.Region, socket net.PacketConn, https string) (*Member, error) {
	m := &Member{Dir: dir, region: region}
	if err := f.runNode(m, socket, https); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.members = append(f.members, m)
	return m, nil
}

// runNode starts a member's node; it closes the socket when that fails.
func (f *Cluster) runNode(m *Member, socket net.PacketConn, https string) error {
	cfg := node.Config{
		Dir:            m.Dir,
		Socket:         socket,
		HTTPS:          https,
		CodeDir:        f.cfg.CodeDir,
		Admit:          f.cfg.Admit,
		Disposable:     f.cfg.Disposable,
		Simulated:      f.cfg.Simulated,
		DrainTimeout:   drainTimeout,
		CanaryTime:     f.cfg.CanaryDuration,
		Receipt:        f.cfg.Receipt,
		ServerTiming:   f.cfg.Receipt == "full",
		OutboundAllow:  f.cfg.OutboundAllow,
		TraceEndpoint:  f.cfg.TraceEndpoint,
		Trusted:        f.cfg.TrustedProxies,
		GeoDatabases:   f.cfg.GeoDatabases,
		NearerGateway:  f.cfg.NearerGateway,
		GatewayDomains: f.cfg.GatewayDomains,
		Logger:         f.cfg.Logger,
		UnloadDelay:    f.cfg.UnloadDelay,
		Containers:     f.cfg.Containers,
		MaxPause:       f.cfg.MaxPause,
		MaxResponse:    math.MaxInt64,
	}
	cfg.NATS.Local = true // no external NATS server is needed
	cfg.EmbedBlobs = true // nor an S3 service
	if f.cfg.SaveIdleCPU {
		cfg.Faultless = func() bool { return !f.hadFault.Load() }
	}
	if f.cfg.PlainHTTP {
		cfg.HTTP = anyLoopbackPort()
	}
	if f.cfg.AccessLog != nil {
		cfg.AccessLog = f.cfg.AccessLog(m.Dir)
	}
	if f.cfg.Configure != nil {
		f.cfg.Configure(&cfg)
	}
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	l := &nodeRun{node: n, socket: socket, httpsAddr: n.HTTPSAddr(), cancel: cancel, done: make(chan struct{})}
	m.currentRun.Store(l)
	go func() {
		defer close(l.done)
		l.err = n.Run(ctx)
	}()
	return nil
}

// Members returns the nodes in start order, stopped ones included.
func (f *Cluster) Members() []*Member {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]*Member(nil), f.members...)
}

// Member returns the node with this id, or nil.
func (f *Cluster) Member(id perigee.NodeID) *Member {
	for _, m := range f.Members() {
		if m.ID() == id {
			return m
		}
	}
	return nil
}

// Operator returns an admin client with the operator key, connected to the first running node.
func (f *Cluster) Operator() *admin.UserClient {
	p := *f.operator
	for _, m := range f.Members() {
		if m.Running() {
			p.Client = m.Client()
			break
		}
	}
	return &p
}

// Genesis returns the cluster's first record.
func (f *Cluster) Genesis() []byte { return f.genesis }

// Roots returns the CA that certificates of the cluster's hosts chain to.
func (f *Cluster) Roots() *x509.CertPool { return f.roots }

// WaitInSync waits until all running nodes see each other as alive, know each other's revisions and
// have the same cluster metadata.
func (f *Cluster) WaitInSync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, nodeReadyTimeout)
	defer cancel()
	for !f.inSync() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("the nodes are not in sync after %v", nodeReadyTimeout)
		case <-time.After(20 * time.Millisecond):
		}
	}
	return nil
}

func (f *Cluster) inSync() bool {
	var running []*Member
	for _, m := range f.Members() {
		if m.Running() {
			running = append(running, m)
		}
	}
	for _, m := range running {
		v := m.View()
		alive := 0
		for _, p := range v.Observed.Nodes {
			if p.State == perigee.NodeAlive {
				alive++
			}
		}
		if alive != len(running) || v.Desired.Digest != running[0].View().Desired.Digest {
			return false
		}
		for _, o := range running {
			p := v.Observed.Nodes[o.ID()]
			if p == nil || !maps.Equal(p.Revisions, o.View().Observed.Nodes[o.ID()].Revisions) {
				return false
			}
		}
	}
	return true
}

// Client returns an HTTPS client that reaches every host through this node's gateway, as a client
// in the node's region would.
func (f *Cluster) Client(m *Member) *http.Client {
	return &http.Client{Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: f.roots},
		ForceAttemptHTTP2: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, network, m.HTTPS())
		},
	}}
}

// RoundTripTime returns the simulated round-trip time between two regions.
func (f *Cluster) RoundTripTime(a, b perigee.Region) time.Duration { return f.latency(a, b) }

// SetPartitioned drops every mesh packet to and from a region, or lets them through again.
func (f *Cluster) SetPartitioned(region perigee.Region, cut bool) {
	f.network.SetPartitioned(region, cut)
}

// Close stops all nodes, waits for them and returns their errors.
func (f *Cluster) Close() error {
	var wg sync.WaitGroup
	errs := make([]error, len(f.Members()))
	for i, m := range f.Members() {
		wg.Go(func() { errs[i] = m.Stop() })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Remove deletes the cluster's directories; call it after Close.
func (f *Cluster) Remove() error { return os.RemoveAll(f.cfg.Dir) }
