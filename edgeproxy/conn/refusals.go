package conn

import (
	"log/slog"
	"net"
	"net/netip"
	"time"

	"golang.org/x/time/rate"
)

// logInterval is the minimum time between log messages of the same kind.
const logInterval = time.Minute

// Refusals logs why connections are rejected, since their clients get no explanation. Each kind of message is logged at
// most once a minute.
type Refusals struct {
	log                         *slog.Logger
	count                       func() // called for each connection over a limit
	tooMany, ofOne, header, fds rate.Sometimes
}

// NewRefusals returns refusals that are written to log; count is called for each.
func NewRefusals(log *slog.Logger, count func()) *Refusals {
	r := &Refusals{log: log, count: count}
	for _, s := range []*rate.Sometimes{&r.tooMany, &r.ofOne, &r.header, &r.fds} {
		s.Interval = logInterval
	}
	return r
}

// Full reports a connection rejected because of max_connections.
func (r *Refusals) Full(most int) {
	r.count()
	r.tooMany.Do(func() {
		r.log.Warn("rejecting client connections: reached max_connections or the open file limit", "limit", most)
	})
}

// Crowded reports a connection rejected because of max_connections_per_ip.
func (r *Refusals) Crowded(client netip.Prefix, most int) {
	r.count()
	r.ofOne.Do(func() {
		r.log.Warn("rejecting connections from an address that reached max_connections_per_ip; if it is a load balancer, have it send the PROXY header and name it in proxy_protocol",
			"client", client.String(), "limit", most)
	})
}

// missingProxyHeader reports a load balancer connection that lacks a PROXY header.
func (r *Refusals) missingProxyHeader(balancer net.Addr) {
	r.header.Do(func() {
		r.log.Warn("rejecting connections without a PROXY header: configure the load balancer to send it, or remove its address from proxy_protocol",
			"client", balancer.String())
	})
}

// outOfFiles reports that Accept failed for lack of file descriptors.
func (r *Refusals) outOfFiles(err error) {
	r.fds.Do(func() {
		r.log.Error("cannot accept connections: the process is out of file descriptors; raise its limit (LimitNOFILE, ulimit -n) or lower max_connections", "err", err)
	})
}
