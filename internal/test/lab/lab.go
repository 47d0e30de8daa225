//go:build linux

package lab

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/devcluster/wan"
)

// Config configures a Lab.
type Config struct {
	Binary        string        // the program that nodes run; required
	Dir           string        // parent of the node directories; the default is a temporary directory that Close removes
	Bandwidth     int64         // bit/s per node and direction; 0 = unlimited
	MaxQueueDelay time.Duration // maximum queueing delay; 0 = 100 ms
	Seed          uint64        // random seed for loss and jitter; 0 = random
	Env           []string      // additional KEY=VALUE environment variables for all processes
}

// Lab is a running network with its nodes. Its methods are safe for concurrent use.
type Lab struct {
	cfg     Config
	ownsDir bool // Close removes the directory
	net     *network

	mu           sync.Mutex // guards nodes and addressCount
	nodes        []*Node
	addressCount uint32
}

// Public addresses come from the benchmarking range (RFC 2544). Nodes behind NAT also have a private address.
var (
	publicNet  = netip.AddrFrom4([4]byte{198, 18, 0, 0})
	privateNet = netip.AddrFrom4([4]byte{10, 18, 0, 0})
)

// Supported returns an error if this machine cannot run a lab.
func Supported() error {
	if _, err := exec.LookPath("ip"); err != nil {
		return fmt.Errorf("the lab needs the ip command (package iproute2): %w", err)
	}
	ns, err := newNamespace(true)
	if err != nil {
		return fmt.Errorf("the lab needs root, or CAP_SYS_ADMIN and CAP_NET_ADMIN: %w", err)
	}
	defer ns.close()
	return ns.do(func() error {
		t, err := openTUN()
		if err != nil {
			return fmt.Errorf("the lab needs /dev/net/tun and CAP_NET_ADMIN: %w", err)
		}
		return t.file.Close()
	})
}

// New starts an empty lab. The caller must close it.
func New(cfg Config) (*Lab, error) {
	binary, err := filepath.Abs(cfg.Binary)
	if err == nil {
		binary, err = exec.LookPath(binary)
	}
	if err != nil {
		return nil, fmt.Errorf("lab: find the binary: %w", err)
	}
	cfg.Binary = binary
	if cfg.MaxQueueDelay == 0 {
		cfg.MaxQueueDelay = 100 * time.Millisecond
	}
	if cfg.Seed == 0 {
		cfg.Seed = rand.Uint64()
	}
	l := &Lab{cfg: cfg}
	if cfg.Dir == "" {
		if l.cfg.Dir, err = os.MkdirTemp("", "plab-"); err != nil {
			return nil, err
		}
		l.ownsDir = true
	}
	if l.net, err = newNetwork(wan.PublishedRTTs().RTTFunc(perigee.BuiltinRegions()), cfg.Seed); err != nil {
		return nil, errors.Join(err, l.removeDir())
	}
	return l, nil
}

// NodeConfig holds optional settings for a node.
type NodeConfig struct {
	NAT   NAT
	Disk  perigee.Bytes // size of a private file system for the node's directory; 0 = use the host's
	NoUDP bool          // block UDP from the start
	Addr  netip.Addr    // a public address in 198.19.0.0/16; the default is the next free one
}

// Node creates a namespace and a directory without starting a process. The name is only a label, and the region
// must be a built-in one.
func (l *Lab) Node(name string, region perigee.Region) (*Node, error) {
	return l.NodeWithConfig(name, region, NodeConfig{})
}

// NodeWithConfig is like Node but takes options.
func (l *Lab) NodeWithConfig(name string, region perigee.Region, c NodeConfig) (*Node, error) {
	n := &Node{Name: name, Region: region, Dir: filepath.Join(l.cfg.Dir, name), lab: l}
	if err := n.setUp(c); err != nil {
		return nil, fmt.Errorf("lab: node %s: %w", name, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodes = append(l.nodes, n)
	return n, nil
}

// allocateAddresses returns the next free pair of a private and a public address.
func (l *Lab) allocateAddresses() (private, public netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addressCount++
	plus := func(a netip.Addr) netip.Addr {
		b := a.As4()
		b[2], b[3] = b[2]+byte(l.addressCount/250), b[3]+byte(l.addressCount%250)+1
		return netip.AddrFrom4(b)
	}
	return plus(privateNet), plus(publicNet)
}

// Nodes returns the nodes in creation order.
func (l *Lab) Nodes() []*Node {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]*Node(nil), l.nodes...)
}

// RTT returns the round-trip time between two nodes, excluding queueing and transmission delays.
func (l *Lab) RTT(a, b *Node) time.Duration {
	var rtt time.Duration
	l.net.eachLink([]*Node{a}, []*Node{b}, func(k *link) { rtt += k.delay })
	l.net.eachLink([]*Node{b}, []*Node{a}, func(k *link) { rtt += k.delay })
	return rtt
}

// Link configures both directions between two nodes.
func (l *Lab) Link(a, b *Node, c LinkConfig) {
	l.OneWay(a, b, c)
	l.OneWay(b, a, c)
}

// OneWay configures one direction between two nodes.
func (l *Lab) OneWay(from, to *Node, c LinkConfig) {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	l.net.configureLocked(from.port, to.port, c)
}

// Partition drops all packets between two groups, including those in flight, until Heal is called.
func (l *Lab) Partition(a, b []*Node) {
	l.PartitionOneWay(a, b)
	l.PartitionOneWay(b, a)
}

// PartitionOneWay drops the packets from one group to another, in that direction only.
func (l *Lab) PartitionOneWay(from, to []*Node) {
	l.net.eachLink(from, to, func(k *link) { k.blocked = true })
}

// Flap alternately disconnects and reconnects two groups, for period each, until Heal is called.
func (l *Lab) Flap(a, b []*Node, period time.Duration) {
	now := time.Now()
	flap := func(k *link) { k.flapPeriod, k.flapStart = period, now }
	l.net.eachLink(a, b, flap)
	l.net.eachLink(b, a, flap)
}

// Heal undoes all calls to Partition, PartitionOneWay and Flap.
func (l *Lab) Heal() {
	nodes := l.Nodes()
	l.net.eachLink(nodes, nodes, func(k *link) { k.blocked, k.flapPeriod = false, 0 })
}

// Close kills all processes and removes the network. Call it only once.
func (l *Lab) Close() error {
	for _, n := range l.Nodes() {
		n.KillAll()
	}
	l.net.close()
	for _, n := range l.Nodes() {
		n.ns.close()
	}
	return l.removeDir()
}

func (l *Lab) removeDir() error {
	if !l.ownsDir {
		return nil
	}
	return os.RemoveAll(l.cfg.Dir)
}
