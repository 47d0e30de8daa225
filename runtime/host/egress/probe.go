package egress

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"
)

// ConnectLatency measures the TCP connect latency to "name:port", excluding the DNS lookup. The Guard applies as usual.
//
// On Linux, it answers the host's SYN-ACK with a reset, so the server never accepts a connection. That matters because
// servers penalize clients that connect without logging in: MySQL blocks a host after max_connect_errors such attempts.
func (e *Egress) ConnectLatency(ctx context.Context, host string) (time.Duration, error) {
	name, port, err := net.SplitHostPort(host)
	if err != nil {
		return 0, err
	}
	addrs, err := e.resolveHost(ctx, name)
	if err != nil {
		return 0, err
	}
	conn, latency, err := e.cfg.Guard.dialAddresses(ctx, "tcp", addrs, port, true)
	if err != nil {
		return 0, err
	}
	return latency, errors.Join(conn.(*net.TCPConn).SetLinger(0), conn.Close())
}

// probeControl is dialControl for the socket of a probe.
func (g *Guard) probeControl(network, address string, c syscall.RawConn) error {
	if err := g.dialControl(network, address, c); err != nil {
		return err
	}
	return delayHandshakeACK(c)
}
