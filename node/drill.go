package node

import (
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/storage/kv"
)

// isDrill reports whether the cluster comes from `perigee restore --drill`. The genesis record says so, and therefore neither a
// copy of production's node.toml nor a node that joins later can lift the restrictions.
func (n *Node) isDrill() bool { return n.membership.Genesis.Drill }

// triggersRest reports whether schedules, queues and events must not run in this process.
func (n *Node) triggersRest() bool { return n.handedOver.Load() || n.isDrill() }

// forDrill removes the settings through which a node could change or contact the services of production.
func (c Config) forDrill() Config {
	c.ACME, c.DNSWildcard = acme.Config{}, false
	c.NATS = kv.NATS{}
	c.Peers, c.PublicAddrs = nil, nil
	c.NearerGateway, c.TraceEndpoint = "off", ""
	services := map[string]S3Service{}
	for name, s := range c.S3 {
		s.ReadOnly = true
		services[name] = s
	}
	c.S3 = services
	return c
}
