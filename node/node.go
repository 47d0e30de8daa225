// Package node runs one member of a cluster. It connects the components, starts and stops them in order, and performs
// in-place upgrades.
//
// The components are in subpackages: join manages membership, worker replicates and runs functions, deploy handles
// deploys, trigger runs schedules and queues, certs manages TLS certificates, monitor watches the cluster, backup saves and
// restores it, and billing tracks costs. Package admin defines the admin API, adminapi serves it, and peercall has the calls
// between nodes. ARCHITECTURE.md shows the packages outside this directory.
//
// Several nodes can run in one process. New starts nothing. Run owns every goroutine and returns when all have exited.
//
// The example starts a node and deploys a function to it.
package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/edgeproxy/dns"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
	"github.com/perigee-edge/perigee/edgeproxy/otlp"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/handover"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/adminapi"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/backup/upload"
	"github.com/perigee-edge/perigee/node/billing"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/certs"
	"github.com/perigee-edge/perigee/node/certs/domains"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/monitor"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/node/monitor/logs"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/node/object"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/routeprofile"
	"github.com/perigee-edge/perigee/node/trigger/cron"
	"github.com/perigee-edge/perigee/node/trigger/events"
	"github.com/perigee-edge/perigee/node/trigger/queue"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/node/worker/commands"
	"github.com/perigee-edge/perigee/node/worker/purge"
	"github.com/perigee-edge/perigee/node/workflow"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/egress"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagefile"
	"github.com/perigee-edge/perigee/storage/sqldb/retention"
)

// ErrRemoved is returned by New and Run when an operator has removed this node from the cluster.
var ErrRemoved = errors.New("this node was removed from the cluster: save any data that only it has with `perigee node export FILE`, and join again as another node with an empty data directory")

// Node is one member of a cluster. Create it with New, then call either Run (once) or Close.
type Node struct {
	cfg             Config
	log             *slog.Logger
	membership      *join.Membership
	metricsRegistry *prometheus.Registry
	seedFile        join.SeedFile
	disk            *worker.Disk
	diskSpeed       machine.DiskMonitor
	diskReport      atomic.Pointer[diskReport]
	retention       *retention.Service
	bundleStore     *bundle.Store
	dataDirLease    *vfs.Lease // revocable access to the metadata and bundle files

	meshLink        *peerlink.Link
	meshTCP         net.Listener // the mesh port over TCP; nil = none
	meshTCPError    string       // why meshTCP could not be opened; "" if it is open or not needed
	revocationCheck *join.RevocationCheck
	gossip          *gossip.Gossip
	runtime         *runtime.Runtime
	egress          *egress.Egress
	proxy           *edgeproxy.Proxy
	geoLocator      *geo.Locator

	databaseLocator *databaseLocator
	clientLatencies *clientLatencies
	gatewayChooser  *gateways.Chooser
	dns             *dns.Server // nil if the DNS server is disabled
	plans           *worker.Plans
	canaries        *worker.Canaries
	rollouts        *worker.Rollouts
	backups         *upload.Service
	backupLoader    *restore.Loader
	secrets         *worker.Secrets
	groups          *group.Service
	state           *kv.Service
	sql             *sqldb.Service
	sqlAdmin        *sqldb.Admin
	objectStore     *objectdb.Service
	objectActivity  *adminapi.ObjectActivity
	blobs           *blob.Service
	files           *pagefile.Service
	restores        *monitor.Restores
	history         *history.Journal
	changes         *history.Recorder
	cron            *cron.Runner
	queue           *queue.Runner
	events          *events.Runner
	replicator      *worker.Replicator
	deployer        *deploy.Deployer
	commands        *commands.Runner
	certRenewer     *join.Renewer
	certIssuer      *certs.Issuer
	domains         *domains.Service
	webCertSigner   *certs.Signer
	webCerts        *certs.Certs
	sessionTickets  *certs.Tickets
	traceExporter   *otlp.Exporter // nil = tracing is off

	usage         *usage.Table
	hourlyUsage   *billing.Hours
	budgets       *billing.Budgets
	logBuffer     *logs.Lines
	logs          *logs.Logs
	archive       *traffic.Archive
	traffic       *traffic.Service
	routeProfiles *routeprofile.Service
	corruptFiles  atomic.Int32 // number of corrupt files found since startup

	observeRequest func(edgeproxy.RequestSummary) // records a request in traffic
	recorder       *traffic.Recorder              // also gets the events of Durable Objects, and uncaught exceptions
	objects        *object.Service
	workflows      *workflow.Monitor

	access         *access.Checker
	monitor        *monitor.Monitor
	problems       *monitor.Feed
	adminAPI       *adminapi.API
	meshAdmin      http.Handler // adminAPI for callers on the mesh port
	adminSocket    *admin.Socket
	healthListener net.Listener // serves /livez, /readyz and /metrics; nil if disabled
	readiness      readiness
	learningRoutes atomic.Bool // see awaitFunctionLocations

	advertisedAddr netip.AddrPort // where peers reach the mesh port

	connIDPrefix    handover.ConnIDPrefix // marks this process's QUIC connections
	upgradeRequests chan string           // paths of programs to upgrade to; read by Run
	upgrade         upgradeState
	purges          *purge.Service
	pendingWrites   *peercall.PendingWrites // in-flight write requests; an upgrade cancels them
	handedOver      atomic.Bool             // the data directory has been handed over to a new process

	drainRequests chan struct{} // capacity 1; read by Run
	drained       atomic.Bool   // finishWork has returned

	runCalled     atomic.Bool
	closeOnce     sync.Once
	unlockDataDir func() // releases the lock on the data directory
}

// View returns this node's current view of the cluster.
func (n *Node) View() *perigee.View { return n.gossip.View() }

// ID returns the node's name.
func (n *Node) ID() perigee.NodeID { return n.membership.Identity.Claims().ID }

// Claims returns the claims in the node's certificate.
func (n *Node) Claims() perigee.NodeClaims { return n.membership.Identity.Claims() }

// Handler returns the gateway handler that the HTTPS listener serves. Programs that embed a node call it, as the
// package's example does.
func (n *Node) Handler() http.Handler { return n.proxy }

// Client returns a client of this node's admin socket. It works while the node runs.
func (n *Node) Client() *admin.Client { return admin.NewSocketClient(n.cfg.AdminSocket) }

// Genesis returns the cluster's first record in decoded and in signed form.
func (n *Node) Genesis() (*record.Genesis, []byte) {
	return n.membership.Genesis, n.membership.GenesisRecord
}

// HTTPSAddr returns the address of the HTTPS listener, or "" if it is disabled.
func (n *Node) HTTPSAddr() string {
	if n.cfg.OnHTTPS == nil {
		return ""
	}
	return n.cfg.OnHTTPS.Addr().String()
}

// HTTPAddr returns the address of the plain HTTP listener, or "" if it is disabled.
func (n *Node) HTTPAddr() string {
	if n.cfg.OnHTTP == nil {
		return ""
	}
	return n.cfg.OnHTTP.Addr().String()
}

// Close releases the resources that New opened. Run calls it on return, so it is only needed for a node that was never
// run. It may be called more than once.
func (n *Node) Close() {
	n.closeOnce.Do(func() {
		// Any component may be nil, because New also calls Close when it fails.
		if n.replicator != nil {
			n.replicator.Stop()
			n.replicator.StopContainers()
		}
		if n.canaries != nil {
			n.canaries.Rest() // so that the next process does not count this exit as a crash
		}
		if n.objects != nil {
			n.objects.Close()
		}
		if n.runtime != nil {
			n.closeRuntime()
		}
		if n.replicator != nil {
			// These are the guests' outbound connections, which are in use until the runtime has closed.
			n.replicator.CloseOutlets()
		}

		// The stores close after the guests that use them.
		if n.objectStore != nil {
			n.objectStore.Close()
		}
		if n.sql != nil {
			n.sql.Close()
		}
		if n.state != nil {
			n.groups.Close()
			n.state.Close()
		}
		if n.usage != nil {
			if err := n.usage.Close(); err != nil {
				n.log.Warn("failed to close the usage file", "err", err)
			}
		}

		if n.adminSocket != nil {
			n.adminSocket.Close()
		}
		for _, l := range []net.Listener{n.healthListener, n.meshTCP, n.cfg.OnHTTPS, n.cfg.OnHTTP} {
			if l != nil {
				l.Close()
			}
		}
		for _, c := range []net.PacketConn{n.cfg.Socket, n.cfg.OnHTTP3} {
			if c != nil {
				c.Close()
			}
		}
		if n.dns != nil {
			n.dns.Close()
		}

		if n.unlockDataDir != nil {
			n.unlockDataDir()
		}
	})
}

// runtimeCloseTimeout is how long Close waits for guests that are still running.
const runtimeCloseTimeout = 5 * time.Second

func (n *Node) closeRuntime() {
	ctx, cancel := context.WithTimeout(context.Background(), runtimeCloseTimeout)
	defer cancel()
	if err := n.runtime.Close(ctx); err != nil {
		n.log.Warn("failed to close the runtime", "err", err)
	}
}
