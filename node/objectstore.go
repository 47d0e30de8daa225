package node

import (
	"time"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// initObjectStore sets up the storage and the alarms of Durable Objects.
func (n *Node) initObjectStore() {
	groups := n.groups
	n.objectStore = objectdb.New(objectdb.Config{
		Pages:    n.files.Set(),
		Write:    groups.Write,
		TempDir:  string(n.cfg.Dir),
		Full:     n.disk.Full,
		Logger:   n.log,
		Memory:   n.storageMemory().objects,
		Now:      func() time.Time { return time.Now().Add(-alarmDelay(n.gossip.Clocks())) },
		BackedUp: func(key group.Key) uint64 { return n.backups.BackedUp(key) },
	})
	n.objectStore.Register(groups, n.View)
	n.state.HoldWith(n.objectStore)
}

// maxDisputedAlarmDelay bounds the effect of a single peer's clock, which may be the one that is wrong.
const maxDisputedAlarmDelay = time.Hour

// alarmDelay returns how far this node's clock is ahead of its peers'. Alarms wait that much longer, so that none is early.
func alarmDelay(c gossip.Clocks) time.Duration {
	switch {
	case c.Off >= -gossip.MaxClockOff:
		return 0
	case c.Peer != "":
		return min(-c.Off, maxDisputedAlarmDelay)
	}
	return -c.Off
}
