package node

import (
	"time"

	"github.com/perigee-edge/perigee/node/join"
)

// Dir is a node's data directory.
type Dir = join.Dir

// FoundConfig describes a new cluster and its first node.
type FoundConfig = join.FoundConfig

// Found creates (founds) a new cluster and writes the data directory of its first node. It does not start the node.
func Found(cfg FoundConfig) (*join.Founded, error) { return join.Create(cfg, time.Now()) }
