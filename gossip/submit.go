package gossip

import (
	"context"
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee"
)

// Ack lists the nodes that stored a submission: this node first, then any peer that confirmed in time.
type Ack struct {
	Stored []perigee.NodeID `json:"stored"`
}

// Submit validates encoded records against the current state and stores all or none. A rejection is returned as a
// *RefusedError. Submit returns once the records are on this node's disk and either a peer has stored them too or two
// seconds have passed; the Ack shows which. It is idempotent and safe for concurrent use. It works before Run, and
// fails after Freeze or if the disk is full.
func (g *Gossip) Submit(ctx context.Context, records ...[]byte) (Ack, error) {
	out, err := stepAndWait(ctx, g, g.outcomeChans, func(number uint64) Event { return Submit{number, records} })
	if err != nil {
		return Ack{}, fmt.Errorf("submit %d records: %w: they may have been stored", len(records), err)
	}
	if errors.Is(out.Err, errStateHandedOver) {
		out.Err = newRefusedError(RuleRestart, "the node is restarting: try again")
	}
	if out.Err != nil {
		if rule := RuleOf(out.Err); rule != "" {
			g.metrics.Refused.WithLabelValues(string(rule)).Inc()
		}
		return Ack{}, out.Err
	}
	ack := Ack{Stored: []perigee.NodeID{g.self}}
	if out.Node != "" {
		ack.Stored = append(ack.Stored, out.Node)
	}
	return ack, nil
}
