package node

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/join"
)

const (
	addressCheckInterval      = 3 * time.Second // interval between checks of the local addresses
	addressAnnounceRetryDelay = time.Minute     // delay before retrying to announce a new address
)

// watchAddress detects that the machine has lost its advertised address, for example after a new DHCP lease. It then
// starts an in-place upgrade to the same program, which announces the new address. The node keeps its ID and its
// functions. This applies only to automatically detected addresses without NAT.
func (n *Node) watchAddress(ctx context.Context) error {
	if !join.IsOwn(n.advertisedAddr.Addr()) {
		return nil
	}
	last, refused := n.advertisedAddr, false
	for backoff.Sleep(ctx, addressCheckInterval); ctx.Err() == nil; backoff.Sleep(ctx, addressCheckInterval) {
		if join.IsOwn(n.advertisedAddr.Addr()) {
			last = n.advertisedAddr
			continue
		}
		now, err := n.seedFile.Address(n.cfg.Socket, n.cfg.Advertise)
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
		n.log.Warn("this machine's address changed; starting a new process to announce it", "from", n.advertisedAddr.String(), "to", now.String())
		if err := n.Upgrade(ctx, ""); err != nil {
			n.log.Error("failed to announce the new address: restart the node", "err", err)
			refused = errors.Is(err, errUpgradeInContainer) // retrying would not help
		}
		backoff.Sleep(ctx, addressAnnounceRetryDelay)
	}
	return nil
}
