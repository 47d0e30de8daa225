package node

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

// initEgress sets up outbound networking for functions, subject to the operator's allow and deny lists.
func (n *Node) initEgress() (err error) {
	guard := egress.Guard{IsClusterEndpoint: n.isClusterAddress}
	if guard.Allow, err = origin.ParseNetworks(n.cfg.OutboundAllow); err != nil {
		return fmt.Errorf("outbound_allow: %w", err)
	}
	if guard.Deny, err = origin.ParseNetworks(n.cfg.OutboundDeny); err != nil {
		return fmt.Errorf("outbound_deny: %w", err)
	}
	limits := egress.LimitsFor(int64(n.cfg.MemoryBudget), machine.OpenFiles())
	limits.MaxResponseBytes = max(egress.DefaultMaxResponseBytes, int64(n.cfg.MaxResponse)) // a function may pass a response on
	n.egress, err = egress.New(egress.Config{
		Guard:     guard,
		Functions: functionInvoker{n},
		Logger:    n.log,
		Metrics:   egress.NewMetrics(n.metricsRegistry),
		Drill:     n.isDrill(),
		Limits:    limits,

		AllowCoversAnyHost: n.cfg.Disposable,
	})
	return err
}

// isClusterAddress reports whether an address is a mesh, client or admin port of any node in the cluster. A port that
// one node uses is assumed to be used by all.
func (n *Node) isClusterAddress(a netip.AddrPort) bool {
	port, host := false, a.Addr().IsLoopback() || a.Addr().IsUnspecified() || isLocalAddress(a.Addr())
	for _, own := range n.listenAddrs() {
		port = port || own.Port() == a.Port()
		host = host || own.Addr().Unmap() == a.Addr()
	}
	for _, p := range n.View().Observed.Nodes {
		port = port || p.Addr.Port() == a.Port()
		host = host || p.Addr.Addr().Unmap() == a.Addr()
		for _, public := range p.Public {
			port = port || public.Port() == a.Port()
			host = host || public.Addr() == a.Addr()
		}
		if https, err := netip.ParseAddrPort(p.HTTPS); err == nil {
			port = port || https.Port() == a.Port()
			host = host || https.Addr().Unmap() == a.Addr()
		}
	}
	return port && host
}

// listenAddrs returns the addresses of this node's sockets.
func (n *Node) listenAddrs() (out []netip.AddrPort) {
	var all []net.Addr
	for _, l := range []net.Listener{n.healthListener, n.cfg.OnHTTPS, n.cfg.OnHTTP} {
		if l != nil {
			all = append(all, l.Addr())
		}
	}
	for _, addr := range append(all, n.cfg.Socket.LocalAddr()) {
		if a, err := netip.ParseAddrPort(addr.String()); err == nil {
			out = append(out, a)
		}
	}
	return out
}

// isLocalAddress reports whether an address is one of this machine's.
func isLocalAddress(a netip.Addr) bool {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return true // fail closed: any address might be local
	}
	for _, one := range all {
		if p, err := netip.ParsePrefix(one.String()); err == nil && p.Addr().Unmap() == a {
			return true
		}
	}
	return false
}

// functionInvoker lets package egress call other functions in the cluster.
type functionInvoker struct{ n *Node }

// ServeFunction serves a request through this node's gateway.
func (f functionInvoker) ServeFunction(name string, w http.ResponseWriter, r *http.Request) {
	// This saves a round trip. The worker decides for the other revisions that may be serving.
	if fn := f.n.View().Desired.Functions[name]; fn != nil && !fn.Live.Manifest.RPCSessions && reqctx.IsRPCSession(r.Header) {
		reqctx.DeclineRPCSession(w)
		return
	}
	f.n.serveTarget(w, r, edgeproxy.Target{Function: name}, r.URL.EscapedPath())
}
