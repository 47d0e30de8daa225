package node

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/join"
)

const (
	addressEvery = 3 * time.Second // interval between checks of the local addresses
	addressAgain = time.Minute     // delay before retrying to announce a new address
)

// watchAddress detects that the machine has lost its advertised address, for example after a new DHCP lease. It then
// starts an in-place upgrade to the same program, which announces the new address. The node keeps its ID and its
// functions. This applies only to automatically detected addresses without NAT.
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
			continue // no usable address at the moment
		}
		if now != last { // wait until the address is stable for two checks
			last, refused = now, false
			continue
		}
		if refused {
			continue
		}
		n.log.Warn("this machine's address changed; starting a new process to announce it", "from", n.advertised.String(), "to", now.String())
		if err := n.Upgrade(ctx, ""); err != nil {
			n.log.Error("failed to announce the new address: restart the node", "err", err)
			refused = errors.Is(err, errContainer) // retrying would not help
		}
		control.Pause(ctx, addressAgain)
	}
	return nil
}
