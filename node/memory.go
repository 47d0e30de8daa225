package node

import (
	"cmp"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
)

// storageMemory has the limits, in bytes, of the memory that storage uses beside that of the guests.
type storageMemory struct {
	buffers   int64 // arguments and results
	databases int64 // the SQLite connections of SQL databases
	objects   int64 // those of Durable Objects
}

func (n *Node) storageMemory() storageMemory {
	guests := int64(cmp.Or(n.cfg.MemoryBudget, perigee.GiB)) // the runtime's default
	return storageMemory{
		buffers:   guests / 4,
		databases: max(guests/2, sqlrun.MinMemory),
		objects:   max(guests/4, sqlrun.MinMemory),
	}
}
