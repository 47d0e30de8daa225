package node

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/join"
)

const (
	addressEvery = 3 * time.Second // between two looks at this machine's addresses
	addressAgain = time.Minute     // between attempts to tell a new one
)

// watchAddress looks whether this machine lost the address where peers reach this node, as when it gets
// another lease. Then a new process of the same program takes over, which tells the new one: peers keep the
// name and the work. It does so for addresses that the node found by itself and no box translates.
func (n *Node) watchAddress(ctx context.Context) error {
	if !join.IsOwn(n.advertised.Addr()) {
		return nil
	}
	last, refused := n.advertised, false
	for control.Pause(ctx, addressEvery); ctx.Err() == nil; control.Pause(ctx, addressEvery) {
		if join.IsOwn(n.advertised.Addr()) {
			last = n.advertised
			continue
		}
		now, err := n.seeds.Address(n.cfg.Socket, n.cfg.Advertise)
		if err != nil || !join.IsOwn(now.Addr()) || now.Addr().IsLoopback() {
			continue // it has none for the moment
		}
		if now != last { // one that stays is not there for a moment only
			last, refused = now, false
			continue
		}
		if refused {
			continue
		}
		n.log.Warn("this machine's address changed; starting a new process to announce it", "from", n.advertised.String(), "to", now.String())
		if err := n.Upgrade(ctx, ""); err != nil {
			n.log.Error("failed to announce the new address: restart the node", "err", err)
			refused = errors.Is(err, errContainer) // now and later
		}
		control.Pause(ctx, addressAgain)
	}
	return nil
}
