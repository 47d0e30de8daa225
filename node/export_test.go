package node

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagefile"
)

// EchoGuest is a guest that responds with the request.
func EchoGuest() []byte { return echo() }

// small is a disk with the given number of free bytes.
type small struct {
	vfs.FS
	free perigee.Bytes
}

func (s small) Free(string) (int64, error) { return int64(s.free), nil }

// SetFree sets the number of free bytes on a node's disk.
func SetFree(n *Node, free perigee.Bytes) {
	n.disk.Through(func(fs vfs.FS) vfs.FS { return small{fs, free} })
}

// LookAtDisk makes a node check its disk now.
func LookAtDisk(n *Node) { n.disk.Look() }

// SingleConfig returns the configuration of a node without peers.
var SingleConfig = singleConfig

// StateOf returns a node's state service.
func StateOf(n *Node) *kv.Service { return n.state }

// GroupsOf returns the replica groups of a node.
func GroupsOf(n *Node) *group.Service { return n.groups }

// MonitoringHandler returns the handler of a node's admin_http address.
func MonitoringHandler(n *Node) http.Handler { return n.healthHandler() }

// QueueTransport returns the transport that handles the queue requests of a function's live revision.
func (n *Node) QueueTransport(function string) http.RoundTripper {
	return n.queue.RevisionTransport(n.View().Desired.Functions[function].Live, nil)
}

// FilesOf returns the service that gives a node's guests their SQL databases as files.
func FilesOf(n *Node) *pagefile.Service { return n.files }

// SetHandedOver makes a node refuse requests as it does during an upgrade.
func SetHandedOver(n *Node, handedOver bool) { n.handedOver.Store(handedOver) }

// GossipOf returns a node's replica of the cluster metadata.
func GossipOf(n *Node) *gossip.Gossip { return n.gossip }

// UsageOf returns the node's usage table.
func UsageOf(n *Node) *usage.Table { return n.usage }

// SetCapacity gives a node a disk on which only its bundles take space.
func SetCapacity(n *Node, capacity perigee.Bytes) {
	n.disk.Through(func(fs vfs.FS) vfs.FS { return bundleDisk{fs, n.cfg.Dir.Path("bundles"), int64(capacity)} })
}

type bundleDisk struct {
	vfs.FS
	bundles  string
	capacity int64
}

func (d bundleDisk) Free(string) (int64, error) {
	return d.capacity - treeSize(d.bundles), nil
}

// AdvanceBytes returns the size of the bundles that a node has only as an advance replica.
func AdvanceBytes(n *Node) int64 { return n.replicator.AdvanceBytes() }

// FetchFromPeer sends a GET request over the control connection.
func FetchFromPeer(ctx context.Context, n *Node, id perigee.NodeID, path string) ([]byte, error) {
	return peercall.Fetch(ctx, n.meshLink.Control(id), path)
}

// DNSAddr returns the address of the DNS server, or "" if it is disabled.
func (n *Node) DNSAddr() string {
	if n.dns == nil {
		return ""
	}
	return n.dns.Addr()
}

// SQLOf returns a node's SQL service.
func SQLOf(n *Node) *sqldb.Service { return n.sql }
