package node

import (
	"strings"

	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// settingsForNewNodes returns the settings that a node inherits when it joins through this one.
func (n *Node) settingsForNewNodes() join.InheritedSettings {
	return join.InheritedSettings{
		RedirectHTTP: n.cfg.RedirectHTTP && strings.HasSuffix(n.cfg.HTTP, ":80"), // another port is specific to this machine
		DNSWildcard:  ingress.WildcardRequested(n.View()),
		GeoDNS:       ingress.HasNameServer(n.View()),
	}
}
