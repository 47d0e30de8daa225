package conn

import (
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// minLogInterval is the minimum time between log messages of the same kind.
const minLogInterval = time.Minute

// Refusals logs why connections are rejected, since their clients get no explanation. Each kind of message is logged at
// most once a minute.
type Refusals struct {
	log                                                          *slog.Logger
	onReject                                                     func() // called for each connection over a limit
	totalLimitLog, clientLimitLog, proxyHeaderLog, outOfFilesLog rate.Sometimes

	lastFull, lastCrowded atomic.Pointer[time.Time]
}

// NewRefusals returns a Refusals that writes to log. It calls count for each connection that exceeds a limit.
func NewRefusals(log *slog.Logger, count func()) *Refusals {
	r := &Refusals{log: log, onReject: count}
	for _, s := range []*rate.Sometimes{&r.totalLimitLog, &r.clientLimitLog, &r.proxyHeaderLog, &r.outOfFilesLog} {
		s.Interval = minLogInterval
	}
	return r
}

// Full reports a connection rejected because of max_connections.
func (r *Refusals) Full(limit int) {
	r.onReject()
	r.lastFull.Store(new(time.Now()))
	r.totalLimitLog.Do(func() {
		r.log.Warn("rejecting client connections: reached max_connections or the open file limit", "limit", limit)
	})
}

// Crowded reports a connection rejected because of max_connections_per_ip.
func (r *Refusals) Crowded(client netip.Prefix, limit int) {
	r.onReject()
	r.lastCrowded.Store(new(time.Now()))
	r.clientLimitLog.Do(func() {
		r.log.Warn("rejecting connections from an address that reached max_connections_per_ip; if it is a load balancer, name it in proxy_protocol or trusted_proxies",
			"client", client.String(), "limit", limit)
	})
}

// Last returns when a connection was last refused because of the node's limits, and because of a client's. A zero time
// means never.
func (r *Refusals) Last() (full, crowded time.Time) {
	if t := r.lastFull.Load(); t != nil {
		full = *t
	}
	if t := r.lastCrowded.Load(); t != nil {
		crowded = *t
	}
	return full, crowded
}

// logMissingProxyHeader reports a load balancer connection that lacks a PROXY header.
func (r *Refusals) logMissingProxyHeader(balancer net.Addr) {
	r.proxyHeaderLog.Do(func() {
		r.log.Warn("rejecting connections without a PROXY header: configure the load balancer to send it, or remove its address from proxy_protocol",
			"client", balancer.String())
	})
}

// logOutOfFiles reports that Accept failed for lack of file descriptors.
func (r *Refusals) logOutOfFiles(err error) {
	r.lastFull.Store(new(time.Now()))
	r.outOfFilesLog.Do(func() {
		r.log.Error("cannot accept connections: the process is out of file descriptors; raise its limit (LimitNOFILE, ulimit -n) or lower max_connections", "err", err)
	})
}
