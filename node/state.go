package node

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/state"
)

// wireState makes this node's part in the state of functions. Nothing runs, and no file is made, until a function
// has some.
func (n *Node) wireState(mux *http.ServeMux) {
	n.state = state.New(state.Config{
		Dir: n.cfg.Dir.Path("buckets"), Socket: n.cfg.Dir.Path("state.sock"), Self: n.Claims(), View: n.View,
		Watch: n.gossip.Watch, Control: n.link.Control, Bulk: n.link.Bulk, Peer: control.PeerOf, Claim: n.claimState, Logger: n.log,
		Full: n.disk.Full, Stuck: n.replaceProcess, NATS: n.cfg.NATS, Rollout: n.rollouts.Of,
	})
	n.state.Handle(mux)
	n.wireRestore(mux)
}

// replaceProcess has the same program take over, as in an upgrade.
func (n *Node) replaceProcess() {
	if err := n.Upgrade(context.Background(), ""); err != nil {
		n.log.Error("buckets are unavailable until the node is restarted", "err", err)
	}
}

// claimState writes the record that this node is the home of a function's state.
func (n *Node) claimState(ctx context.Context, function string, number uint64, standby perigee.NodeID) error {
	_, b, err := record.Sign(n.m.Identity.Key(), n.m.Genesis.Cluster, n.m.Epoch, n.gossip.Now(), nil,
		&record.Home{Function: function, Number: number, Standby: standby, Chain: n.m.Identity.Chain()})
	if err != nil {
		return err
	}
	_, err = n.gossip.Submit(ctx, b)
	return err
}

// handOnState has other nodes be the home of what this one is, before it stops.
func (n *Node) handOnState(ctx context.Context) {
	if n.View().Desired.Revoked[n.ID()] {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(handoverTime, n.cfg.DrainTimeout/2))
	defer cancel()
	n.state.HandOn(ctx)
}
