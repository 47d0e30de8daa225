package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/sys/handover"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
	"github.com/perigee-edge/perigee/node/certs/domains"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/node/monitor/logs"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/node/worker/purge"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
)

// New opens the data directory and the sockets and creates the components. It does not start them.
func New(cfg Config) (_ *Node, err error) {
	n := &Node{
		cfg:             cfg,
		metricsRegistry: prometheus.NewRegistry(),
		connIDPrefix:    handover.NewConnIDPrefix(),
		upgradeRequests: make(chan string),
		pendingWrites:   peercall.NewPendingWrites(),
	}
	n.drainRequests = make(chan struct{}, 1)
	defer func() {
		if err != nil {
			n.Close()
		}
	}()

	if n.cfg, err = cfg.withDefaults(); err != nil {
		return nil, err
	}
	n.metricsRegistry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	n.log = n.cfg.Logger

	if n.cfg.Predecessor != nil {
		// This returns once the previous process has released the data directory.
		if err := n.prepareTakeover(n.cfg.Predecessor); err != nil {
			return nil, err
		}
	}

	if n.unlockDataDir, err = n.cfg.Dir.Lock(); err != nil {
		return nil, err
	}
	if n.membership, n.seedFile, err = n.cfg.Dir.Load(); err != nil {
		return nil, err
	}

	n.log = n.cfg.Logger.With("node", n.ID())
	if n.isDrill() {
		n.cfg = n.cfg.forDrill()
		n.log.Warn("this is a recovery drill: triggers, alarms, outbound calls, certificate orders and writes to S3 are off")
	}
	for name, done := range n.membership.Rotten { // done says how Load has handled the file
		n.corruptFiles.Add(1)
		n.log.Warn("found a missing or corrupt file on disk", "file", name, "done", done)
	}

	n.disk = worker.NewDisk(vfs.OS{}, string(n.cfg.Dir), n.cfg.DiskReserve, n.log)
	if err := n.listen(); err != nil {
		return nil, err
	}

	// During an upgrade, prepareTakeover may have inherited the socket.
	if n.adminSocket == nil {
		if n.adminSocket, err = admin.ListenSocket(n.cfg.AdminSocket); err != nil {
			return nil, err
		}
	}

	if err := n.initComponents(); err != nil {
		return nil, err
	}
	if n.View().Desired.Revoked[n.ID()] {
		return nil, ErrRemoved
	}

	// Look reports only changes, so it runs after initComponents has connected the disk to gossip.
	n.disk.Look()
	return n, nil
}

// initComponents creates and connects the components. Components that depend on each other use n to break the cycle, which is
// safe because none runs until all exist.
func (n *Node) initComponents() error {
	// The lease lets an upgrade revoke this process's access to the files.
	n.dataDirLease = vfs.NewLease(vfs.WatchDiskFull(vfs.OS{}, n.disk.Note))
	var err error
	if n.bundleStore, err = bundle.OpenStore(n.dataDirLease, n.cfg.Dir.Path("bundles")); err != nil {
		return err
	}
	if err := n.openUsage(); err != nil {
		return err
	}

	n.logBuffer = logs.NewLines()
	n.logBuffer.NodeLog = n.log
	n.runtime, err = runtime.New(runtime.Config{
		Dir:          n.cfg.CodeDir,
		Admit:        n.cfg.Admit,
		MemoryBudget: n.cfg.MemoryBudget,
		MaxResponse:  n.cfg.MaxResponse,
		Lines:        n.keepLine,
		Logger:       n.log,
		Metrics:      runtime.NewMetrics(n.metricsRegistry),
	})
	if err != nil {
		return err
	}

	newUsageMetrics(n.metricsRegistry, n.usage)
	newCAExpiryMetrics(n.metricsRegistry, n.membership.CAEnd())
	if err := n.initTraces(); err != nil {
		return err
	}
	if err := n.initEgress(); err != nil {
		return err
	}
	newMetrics(n.metricsRegistry, n.membership.Identity.Expires, func() float64 { return n.webCerts.Left(time.Now()) }, n.disk.State)

	mux := http.NewServeMux()
	server := join.NewServer(n.membership, join.NewMetrics(n.metricsRegistry), n.log)
	server.Settings = n.settingsForNewNodes
	n.initHistory(mux) // before initMesh, in which gossip passes its stored records to the history

	canariesOpened := make(chan error, 1)
	go func() { // reads one file per revision, in parallel with loading the records
		var err error
		n.canaries, err = worker.OpenCanaries(n.cfg.Dir.Path("trials"), n.cfg.CanaryTime, n.log)
		canariesOpened <- err
	}()
	if err := cmp.Or(n.initMesh(mux, server), <-canariesOpened); err != nil {
		return err
	}
	server.Connect(n.gossip, n.meshLink)

	n.logs = logs.New(n.logBuffer, n.Claims(), n.gossip, n.meshLink.Control)
	n.disk.Notify(func(bool) { n.advertiseDisk() })
	n.disk.NotifyBundleRoom(func(perigee.Bytes) { n.advertiseDisk() })
	n.plans = &worker.Plans{}
	n.rollouts = worker.NewRollouts(n.plans)
	n.access = &access.Checker{Gossip: n.gossip, Claims: n.Claims}
	n.changes = &history.Recorder{
		Journal:        n.history,
		Self:           n.ID(),
		Plan:           func(v *perigee.View, fn *perigee.Function) placement.Plan { return n.plans.At(v).Plan(fn) },
		SplitOf:        n.rollouts.SplitOf,
		PreviewExpired: n.gossip.PreviewExpired,
	}
	n.secrets = worker.NewSecrets(n.membership.Identity, n.gossip, n.meshLink.Control, n.cfg.Dir.Path("secrets"), n.log)

	n.initState(mux)
	n.initCron()
	n.initQueue()
	n.initEvents()
	n.initBilling(mux)
	n.initTraffic(mux)
	n.metricsRegistry.MustRegister(newStateMetrics(n))
	n.initRouteProfiles(mux)

	n.initPurges(mux)
	n.domains = domains.New(domains.Config{
		Identity: n.membership.Identity,
		Epoch:    n.membership.Epoch,
		Gossip:   n.gossip,
		CheckDNS: func(ctx context.Context, host string) error { return n.certIssuer.CheckDomain(ctx, host) },
	})
	n.metricsRegistry.MustRegister(domains.NewCollector(n.gossip.View))
	n.initReplicator()
	n.initCommands()
	n.initDeployer()

	// Latest is the time of the newest record. peerAddrsFunc lists all peers, and puts the signers first.
	n.certRenewer = join.NewRenewer(n.cfg.Dir, n.membership, server, func() time.Time { return n.gossip.Clocks().Latest }, n.peerAddrsFunc(perigee.RoleSigner), n.log)
	web := certs.Config{
		Identity:  n.membership.Identity,
		Epoch:     n.membership.Epoch,
		CA:        n.membership.Web,
		Gossip:    n.gossip,
		Control:   n.meshLink.Control,
		Logger:    n.log,
		AllowDial: n.egress.CheckAddress,
		Resolvers: n.cfg.DomainResolvers,
		Drill:     n.isDrill(),
	}
	n.webCertSigner = certs.NewSigner(web, n.replicator.Nearest)
	n.handlePeerRoutes(mux, server)

	if err := n.initCerts(web); err != nil {
		return err
	}
	n.certIssuer.Handle(mux, n.trackPendingWrite)
	mux.Handle("GET /logs/{function}", peercall.MembersOnly(n.logs.ServeNodeLogs))

	if err := n.initGeoRouting(); err != nil {
		return err
	}
	distancesMethod.Handle(mux, n.clientLatencies.serve)
	n.databaseLocator = newDatabaseLocator(n)
	locateMethod.Handle(mux, n.databaseLocator.serve)
	if err := n.initGateway(); err != nil {
		return err
	}

	n.initBackups()
	n.initMonitor(mux)
	n.initAdminAPI(mux) // last, because it uses the other components
	return nil
}

// initPurges creates the component with which functions purge their cached responses.
func (n *Node) initPurges(mux *http.ServeMux) {
	n.purges = purge.New(purge.Config{
		Self:     n.ID(),
		View:     n.gossip.View,
		Control:  n.meshLink.Control,
		MayCache: edgeproxy.MayCache,
		Drop:     func(m perigee.PurgeMatch) { n.proxy.Purge(m) },
	})
	mux.Handle("POST /purges/{function}", peercall.MembersOnly(n.purges.ForPeers()))
}

// initReplicator creates the component that fetches and loads this node's revisions.
func (n *Node) initReplicator() {
	n.replicator = worker.NewReplicator(worker.Config{
		Self:           n.Claims,
		Gossip:         n.gossip,
		Plans:          n.plans,
		Rollouts:       n.rollouts,
		Canaries:       n.canaries,
		Secrets:        n.secrets,
		Groups:         n.groups,
		State:          n.state,
		SQL:            n.sql,
		Files:          n.files,
		Blobs:          n.blobs,
		Objects:        n.objects.For,
		OpenObjectLink: n.objects.OpenLink,
		Messages:       n.queue.RevisionTransport,
		Store:          n.bundleStore,
		Disk:           n.disk,
		OwnsCode:       n.ownsCode,
		Runtime:        n.runtime,
		Egress:         n.egress,
		Routes:         n.routeProfiles,
		Usage:          n.usage,
		Control:        n.meshLink.Control,
		RTT:            n.meshLink.RTT,
		Metrics:        worker.NewMetrics(n.metricsRegistry),
		Logger:         n.log,
		Disposable:     n.cfg.Disposable,
		UnloadDelay:    n.cfg.UnloadDelay,
		Purges:         n.purges,
		Domains:        n.domains,
		SignGood:       n.signGoodRevision,
		Containers:     n.cfg.Containers,
		SandboxOwner:   fmt.Sprint(n.membership.Genesis.Cluster, "/", n.ID()),
		Lines:          n.keepLine,
		Budgets:        n.budgets,
	})
}

// initDeployer creates the component that performs deploys. It needs the replicator.
func (n *Node) initDeployer() {
	n.deployer = deploy.New(deploy.Config{
		Self:          n.Claims(),
		Gossip:        n.gossip,
		Store:         n.bundleStore,
		Worker:        n.replicator,
		Groups:        n.groups,
		State:         n.state,
		SQL:           n.sql,
		SQLAdmin:      n.sqlAdmin,
		Blobs:         n.blobs,
		Control:       n.meshLink.Control,
		Metrics:       deploy.NewMetrics(n.metricsRegistry),
		Logger:        n.log,
		Disposable:    n.cfg.Disposable,
		Commands:      n.commands,
		RecordCommand: n.changes.RecordCommand,
	})
}

// handlePeerRoutes registers the routes by which peers gossip, deploy and have certificates signed.
func (n *Node) handlePeerRoutes(mux *http.ServeMux, server *join.Server) {
	mux.Handle("/gossip/", n.gossip.Handler())
	n.deployer.Handle(mux, n.trackPendingWrite)
	mux.HandleFunc("POST /secrets/{function}/{name}/{version}", n.secrets.Serve)
	mux.HandleFunc("POST /passwords/{function}/{name}/{version}", n.secrets.ServePasswordDigest)
	mux.Handle("POST /containers/wake/{revision}", peercall.MembersOnly(n.replicator.ServeWake))
	mux.Handle("POST /hasten-load/{function}", peercall.MembersOnly(n.replicator.ServeHasten))
	mux.Handle("POST /reach", server.ReachHandler())
	mux.Handle("POST /web/sign", n.webCertSigner.Handler())
	mux.Handle("POST /web/ca", peercall.MembersOnly(n.webCertSigner.ServeRoot))
}

// dialTimeout limits the handshake with a peer. A request that is forwarded to a crashed node waits this long before
// failing over, and should still be served within two seconds.
const dialTimeout = 1500 * time.Millisecond

// initMesh creates the mesh link and the gossip service, which depend on each other.
func (n *Node) initMesh(members http.Handler, server *join.Server) error {
	var err error
	if n.advertisedAddr, err = n.seedFile.Address(n.cfg.Socket, n.cfg.Advertise); err != nil {
		return err
	}
	n.meshLink, err = peerlink.New(peerlink.Config{
		Socket:             n.cfg.Socket,
		TCP:                n.meshTCP,
		Identity:           n.membership.Identity,
		Allow:              n.checkPeerNotRemoved,
		AllowKey:           n.checkPeerKey,
		Addr:               n.peerAddr,
		NodeAt:             n.peerAt,
		Members:            n.relayCapablePeers,
		Down:               n.peerIsDown,
		Faultless:          n.cfg.Faultless,
		DisableCompression: n.cfg.NoCompression,
		Hops:               n.requireMember("", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.proxy.HopHandler().ServeHTTP(w, r) })),
		// Gossip is exempt from the membership check, because it delivers the membership records.
		Control:           n.rejectAfterHandover(n.requireMember("/gossip/", members)),
		Join:              server.Handler(n.pendingWrites),
		ConnIDPrefix:      n.connIDPrefix,
		Admin:             n.rejectAfterHandover(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.meshAdmin.ServeHTTP(w, r) })),
		DialTimeout:       dialTimeout,
		MaxStreams:        n.cfg.MaxPeerStreams,
		StatelessResetKey: n.statelessResetKey(""),
		Logger:            n.log,
		Metrics:           peerlink.NewMetrics(peerlinkRegistry{n.metricsRegistry}),
	})
	if err != nil {
		return err
	}

	status := perigee.Row{
		Version:    perigee.Version,
		Manifests:  feature.Level,
		HTTPS:      n.HTTPSAddr(),
		Memory:     n.cfg.MemoryBudget,
		Containers: n.cfg.Containers.Support(),
	}
	if err := n.describeIngress(&status); err != nil {
		return err
	}

	n.revocationCheck = join.NewRevocationCheck(n.membership, n.peerAddrsFunc(""), n.log)
	n.gossip, err = gossip.New(gossip.Config{
		Identity:      n.membership.Identity,
		Genesis:       n.membership.GenesisRecord,
		Dir:           n.cfg.Dir.Path("state"),
		FS:            n.dataDirLease,
		Mesh:          peercall.Mesh{Link: n.meshLink, Ended: n.revocationCheck.NoteCall},
		GossipKey:     n.membership.GossipKey,
		Advertise:     n.advertisedAddr,
		Seeds:         join.Contacts(n.cfg.Peers, n.seedFile.Seeds, n.View),
		Hushed:        n.cfg.Predecessor != nil, // the previous process still publishes the node's status
		Row:           status,
		MinLevel:      uint32(feature.Base),
		CheckManifest: bundle.CheckStoredManifest,
		Read:          n.dryRunChangedFunctions, // a record that makes this panic is quarantined
		Applied:       n.history.Record,
		AppliedSince:  time.Now().Add(-history.Retention),
		Boot:          bootID(), // enables the quarantine of a record that crashes the process twice
		Peer:          peercall.PeerOf,
		Faultless:     n.cfg.Faultless,
		Logger:        n.log,
		Metrics:       gossip.NewMetrics(n.metricsRegistry),
	})
	if errors.Is(err, gossip.ErrForeign) {
		return fmt.Errorf("data directory %s: %w: its state/ directory does not match its certificate; restore both "+
			"from one backup, or start with an empty directory", n.cfg.Dir, err)
	}
	return err
}

// statelessResetKey derives a QUIC stateless reset key from the node key, with a separate key per purpose. Because the
// key survives a crash, peers and clients notice a restart immediately.
func (n *Node) statelessResetKey(purpose string) *[32]byte {
	key := [32]byte(digest.Sum(append([]byte("perigee stateless reset v1"+purpose+"\x00"), n.membership.Identity.Key().Seed()...)))
	return &key
}

// initGateway creates the proxy that serves clients, and the worker that runs its requests on this node.
func (n *Node) initGateway() error {
	webRoot, err := n.membership.WebRoot()
	if err != nil {
		return err
	}

	me := n.Claims()
	local := worker.NewLocal(n.replicator, n.usage, n.budgets, n.logBuffer.Crashed)
	local.ObjectCrashed = n.logBuffer.CrashedWithin
	local.Requests = n.logBuffer
	local.CrashedInTrace = n.logBuffer.CrashedInTrace
	n.objects.SetRunner(local)

	n.proxy, err = edgeproxy.New(edgeproxy.Config{
		Self:               me.ID,
		Region:             me.Region,
		View:               n.View,
		Rollout:            n.rollouts.Of,
		Local:              n.withWebhookGate(local),
		WarmUp:             local.WarmUp,
		Split:              n.rollouts.SplitOf,
		CountSplit:         n.replicator.CountSplitRequest,
		ClassCost:          n.routeProfiles.RouteCost,
		CallFree:           n.routeProfiles.CallFree, // the request calls no function that restricts its placement
		Vote:               n.groups.Vote,            // sent with a hop, to spare the primary a round trip to a majority
		Wake:               n.replicator.Wake,        // starts a stopped container on any node
		ExpectsReplica:     n.expectsReplica,
		Hops:               meshForwarder{n.meshLink},
		LoadOf:             peerlink.LoadOf,
		RelayOf:            n.relayRegion,
		WithAccepted:       peerlink.WithAcceptCallback,
		WithPatience:       peerlink.WithoutAcceptTimeout, // for the last candidate, which has no fallback
		Gone:               n.meshLink.Gone,
		Reconnect:          n.meshLink.Reconnect,
		Peer:               peercall.PeerOf,
		Client:             n.geoLocator.Client,
		Measured:           n.clientLatencies.observe, // gets the round-trip times of client connections
		NearerGateway:      n.cfg.NearerGateway,
		Gateways:           n.gatewayChooser,
		GatewayDomains:     n.cfg.GatewayDomains,
		OnHTTPS:            n.cfg.OnHTTPS,
		OnHTTP:             n.cfg.OnHTTP,
		OnHTTP3:            n.cfg.OnHTTP3,
		Mark:               n.connIDPrefix,
		ResetKey:           n.statelessResetKey(" http3"),
		SignWeb:            n.webCertSigner.Sign,
		WebRoot:            identity.WithoutExpiry(webRoot), // an expired CA cannot be replaced, and must not stop the gateway
		CertDir:            n.cfg.Dir.Path("web"),
		Shared:             n.webCerts.ForHost, // cluster-wide certificates; other hosts use SignWeb
		TicketKeys:         n.sessionTickets.ForHost,
		Challenges:         n.certIssuer.Challenges,
		Messages:           n.queue.AcceptKey, // queue messages from external senders, who present a key
		LocateDatabase:     n.databaseLocator.locate,
		PasswordDigest:     n.secrets.PasswordDigest,
		MaxConns:           n.cfg.MaxConns,
		MaxConnsPerIP:      n.cfg.MaxConnsPerIP,
		MinBodyRate:        n.cfg.MinBodyRate,
		CacheSize:          n.cfg.CacheSize,
		DisableCompression: n.cfg.NoCompression,
		Spans:              n.spans(),
		TraceSample:        n.cfg.TraceSample,
		AccessLog:          n.cfg.AccessLog,
		Observe:            n.observeRequest,
		ProxyProtocol:      n.cfg.ProxyProtocol,
		Trusted:            n.cfg.Trusted,
		TrustedHeaders:     n.cfg.TrustedHeaders,
		RedirectHTTP:       n.cfg.RedirectHTTP,
		DefaultHost:        n.cfg.DefaultHost,
		Receipt:            n.cfg.Receipt,
		ServerTiming:       n.cfg.ServerTiming,
		Disposable:         n.cfg.Disposable,
		Steer:              n.cfg.Steer,
		Logger:             n.log,
		Metrics:            edgeproxy.NewMetrics(n.metricsRegistry),
	})
	return err
}

// initCerts sets up the issuing and sharing of web certificates.
func (n *Node) initCerts(cfg certs.Config) (err error) {
	n.webCerts = certs.NewCerts(cfg)
	n.webCerts.Update(n.View().Desired.Web)
	n.sessionTickets = certs.NewTickets(cfg)
	n.sessionTickets.Update(n.View().Desired)
	var client *acme.Client
	if n.cfg.ACME.Directory != "" {
		n.cfg.ACME.Logger, n.cfg.ACME.Agent = n.log, "perigee/"+perigee.Version
		if client, err = acme.New(n.cfg.ACME); err != nil {
			return err
		}
	}
	n.certIssuer = certs.NewIssuer(cfg, client)
	return nil
}

// checkPeerNotRemoved rejects connections with removed nodes.
func (n *Node) checkPeerNotRemoved(c perigee.NodeClaims) error {
	if n.View().Desired.Revoked[c.ID] {
		return fmt.Errorf("node %s was removed from the cluster", c.ID)
	}
	return nil
}

// dryRunChangedFunctions runs the planner and the router on changed functions before their records are gossiped. A
// record that crashes either one then affects at most one node.
func (n *Node) dryRunChangedFunctions(d *perigee.Desired, functions []string) {
	o := &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{n.ID(): {NodeClaims: n.Claims(), State: perigee.NodeAlive}}}
	v := &perigee.View{Desired: d, Observed: o}
	planner, rollouts := placement.NewPlanner(v), placement.NewRollouts(v)
	for _, name := range functions {
		fn := d.Functions[name]
		if fn == nil {
			continue
		}
		plan := planner.Plan(fn)
		rollouts.Of(fn, plan, "")
		rollouts.SplitOf(fn, plan)
		for _, r := range fn.Routes(d.Domain) {
			d.Lookup(r.Host, r.Path)
		}
	}
}

// bootID returns the kernel's boot ID, or "" if it is unavailable.
func bootID() string {
	b, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(b))
}

// peerAddr returns the address at which to call a peer. A node of an unsupported release has none, so that it gets no data.
func (n *Node) peerAddr(id perigee.NodeID) (netip.AddrPort, bool) {
	p := n.View().Observed.Nodes[id]
	if !feature.Supports(p, feature.Base) {
		return netip.AddrPort{}, false
	}
	return p.Addr, true
}

// peerAt returns the member that has a mesh address, or "".
func (n *Node) peerAt(addr netip.AddrPort) perigee.NodeID {
	for id, p := range n.View().Observed.Nodes {
		if p.Addr == addr {
			return id
		}
	}
	return ""
}
