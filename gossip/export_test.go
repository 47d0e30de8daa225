package gossip

import "github.com/perigee-edge/perigee/internal/cluster/record"

// Genesis returns the genesis payload of the current epoch. The caller must not modify it.
func (g *Gossip) Genesis() *record.Genesis { return g.core.parser.currentEpoch().Genesis }
