//go:build linux

// Package paths sets up a gateway and a distant worker in a lab, and sends traffic between them, both through Perigee and
// directly. The lab tests and `make bench-paths` share it.
//
// Close ends the processes and goroutines of a Path.
package paths

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

const (
	bandwidth  = 200e6 // bit/s per node and direction
	directPort = 8000
	httpsPort  = 443
)

// Config configures a Path.
type Config struct {
	Binary string        // the program that the nodes run; required
	RTT    time.Duration // between the gateway and the worker; default 150 ms
	NoUDP  bool          // block UDP, so that the nodes use the TCP fallback
}

// Path is a cluster of a gateway in fra and a worker in wdc. Further nodes may join it.
type Path struct {
	*cluster.Cluster
	Gateway, Worker *cluster.Member
	RTT             time.Duration

	Forwarded *http.Client // on the gateway's machine; the URL of a function is http://NAME.lab/
	Direct    *http.Client // on the gateway's machine; reaches a plain server on the worker's machine with any URL

	direct *http.Server
}

// Start starts the nodes and waits until they see each other. The caller must close the Path.
func Start(ctx context.Context, cfg Config) (*Path, error) {
	l, err := lab.New(lab.Config{Binary: cfg.Binary, Bandwidth: bandwidth})
	if err != nil {
		return nil, err
	}
	p := &Path{RTT: cmp.Or(cfg.RTT, 150*time.Millisecond)}
	if err := p.start(ctx, l, cfg); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return p, nil
}

func (p *Path) start(ctx context.Context, l *lab.Lab, cfg Config) (err error) {
	if p.Cluster, err = cluster.Create(ctx, l, "fra-1", "fra", "--https", ":"+strconv.Itoa(httpsPort)); err != nil {
		return err
	}
	p.Gateway = p.Members()[0]
	if p.Worker, err = p.Join(ctx, "wdc-1", "wdc", lab.NodeConfig{NoUDP: cfg.NoUDP}); err != nil {
		return err
	}
	p.SetLoss(0)
	if err := cluster.WaitInSync(ctx, time.Minute, p.Members()...); err != nil {
		return err
	}
	p.Forwarded = p.Gateway.Gateway()
	p.Forwarded.Transport.(*http.Transport).MaxIdleConnsPerHost = 100
	return p.serveDirect()
}

// serveDirect starts the reference server, which uses CUBIC.
func (p *Path) serveDirect() error {
	addr := netip.AddrPortFrom(p.Worker.Addr(), directPort).String()
	ln, err := p.Worker.Listen(addr)
	if err != nil {
		return err
	}
	if err := setOption(ln.(syscall.Conn), func(fd int) error {
		return unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "cubic")
	}); err != nil {
		return errors.Join(fmt.Errorf("select CUBIC: %w", err), ln.Close())
	}
	p.direct = &http.Server{Handler: referenceHandler()}
	go func() { _ = p.direct.Serve(ln) }() // ends with Close
	p.Direct = &http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: 100,

		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return p.Gateway.Dial(ctx, "tcp", addr) },
	}}
	return nil
}

func setOption(c syscall.Conn, set func(fd int) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	controlErr := raw.Control(func(fd uintptr) { err = set(int(fd)) })
	return errors.Join(controlErr, err)
}

// SetLoss sets the packet loss rate between the gateway and the worker, from 0 to 1.
func (p *Path) SetLoss(rate float64) {
	p.Lab.Link(p.Gateway.Node, p.Worker.Node, lab.LinkConfig{RTT: p.RTT, Loss: rate})
}

// Deploy deploys a function that is pinned to the regions of the given nodes, and waits until it is warm.
func (p *Path) Deploy(ctx context.Context, name string, wasm []byte, on ...*cluster.Member) error {
	return p.deploy(ctx, name, wasm, "", on...)
}

// deploy is like Deploy, with further top-level keys for the manifest.
func (p *Path) deploy(ctx context.Context, name string, wasm []byte, keys string, on ...*cluster.Member) error {
	var pins []string
	for _, m := range on {
		pins = append(pins, strconv.Quote(string(m.Region)))
	}
	manifest := keys + fmt.Sprintf("[limits]\nconcurrency = 1000\nmemory = \"1MiB\"\n[placement]\npin = [%s]", strings.Join(pins, ", "))
	f, err := cluster.NewFunction(filepath.Join(p.Gateway.Dir, "functions", name), name, wasm, manifest, nil)
	if err != nil {
		return err
	}
	operator, err := p.Operator(ctx, on[0])
	if err != nil {
		return err
	}
	d, err := f.Deploy(ctx, operator)
	if err != nil {
		return err
	}
	return cluster.WaitWarm(ctx, time.Minute, name, d.Revision, p.Members()...)
}

// PeakMemory returns the sum of the nodes' highest resident set sizes so far, in bytes.
func (p *Path) PeakMemory() (total int64, err error) {
	for _, m := range p.Members() {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.PID()))
		if err != nil {
			return 0, err
		}
		_, line, _ := strings.Cut(string(status), "VmHWM:")
		var kib int64
		if _, err := fmt.Sscan(line, &kib); err != nil {
			return 0, fmt.Errorf("read the memory of node %s: %w", m.ID, err)
		}
		total += kib << 10
	}
	return total, nil
}

// CPUTime returns the CPU time that the nodes have used so far.
func (p *Path) CPUTime() (total time.Duration, err error) {
	for _, m := range p.Members() {
		var used unix.Timespec
		clock := int32(^m.PID()<<3 | 2) // as clock_getcpuclockid(3) computes it
		if err := unix.ClockGettime(clock, &used); err != nil {
			return 0, fmt.Errorf("read the CPU time of node %s: %w", m.ID, err)
		}
		total += time.Duration(used.Nano())
	}
	return total, nil
}

// Close stops the nodes and the reference server.
func (p *Path) Close() error {
	p.Forwarded.CloseIdleConnections()
	p.Direct.CloseIdleConnections()
	return errors.Join(p.direct.Close(), p.Lab.Close())
}
