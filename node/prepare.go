package node

import (
	"fmt"
	"net"
	"os"
	"slices"

	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/sys/handover"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/node/admin"
)

// prepareTakeover inherits the previous process's sockets and validates the settings while that process is still fully
// running. If a port is in use or a file is unreadable, this process exits and the old one continues. It returns once
// the old process has released the data directory.
func (n *Node) prepareTakeover(predecessor *handover.Predecessor) error {
	n.inheritSockets(predecessor)
	if err := n.cfg.CheckFiles(); err != nil {
		return err
	}
	if err := n.listen(); err != nil {
		return err
	}
	if err := n.checkDNSPortFree(predecessor); err != nil {
		return err
	}
	return predecessor.AwaitRelease()
}

// CheckFiles checks that the files named in the settings are readable. Errors name the key in node.toml. A node can
// start without some of these files, but an upgrade must not disable a working feature.
func (c Config) CheckFiles() error {
	for _, path := range c.GeoDatabases {
		f, err := os.Open(path)
		if err != nil {
			return fmt.Errorf("geo_databases in node.toml: %w", err)
		}
		f.Close()
	}
	if len(c.DNSRecords) > 0 {
		if membership, _, err := c.Dir.Load(); err == nil { // a node that has not joined yet does not know its domain
			if _, err := c.dnsZoneChecksums(membership.Genesis.Domain); err != nil {
				return err
			}
		}
	}
	if c.ACME.Directory != "" {
		if _, err := acme.New(c.ACME); err != nil {
			return fmt.Errorf("acme_roots in node.toml: %w", err)
		}
	}
	return admin.CheckSocket(c.AdminSocket)
}

// checkDNSPortFree checks that the DNS port is free, unless the previous process holds it until the handover.
func (n *Node) checkDNSPortFree(predecessor *handover.Predecessor) error {
	if n.cfg.DNS == "" || slices.Contains(predecessor.HeldPorts, n.socketName(socketNameDNS, n.cfg.DNS)) {
		return nil
	}
	c, err := osnet.ListenUDP(n.cfg.DNS)
	if err == nil {
		c.Close()
		var l net.Listener
		if l, err = osnet.ListenTCP(n.cfg.DNS); err == nil {
			return l.Close()
		}
	}
	return fmt.Errorf("listen on %s (dns in node.toml): %w", n.cfg.DNS, withListenErrorHint(err))
}
