package peerlink

import "github.com/perigee-edge/perigee"

// Disconnect closes all connections to a node, failing their requests. Use Config.Allow to prevent reconnection.
func (l *Link) Disconnect(id perigee.NodeID) {
	for _, c := range l.conns.connsToNode(id) {
		c.close(closeCodeUnused, "disconnected")
	}
	l.disconnectTunnels(id)
}

// disconnectTunnels closes the tunnels of a node.
func (l *Link) disconnectTunnels(id perigee.NodeID) {
	for _, t := range l.openTunnels() {
		if t.betweenNodes() && t.claims.ID == id {
			t.close()
		}
	}
}
