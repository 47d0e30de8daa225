package deploy

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement"
)

const (
	// replanTimeout is long enough for membership to detect a partition, also one that drops packets in only one direction.
	replanTimeout  = time.Minute
	replanInterval = 500 * time.Millisecond
)

// noResponseError means that a peer has neither accepted nor refused a request.
type noResponseError struct{ error }

func (e noResponseError) Unwrap() error { return e.error }

// recipient is the node that gets a revision first, and the plan from which it was chosen.
type recipient struct {
	node perigee.NodeID
	plan placement.Plan
}

// findRecipient calls offer for the nodes in uploadOrder until one accepts.
//
// Just after a crash or a partition, all planned replicas may be unreachable and still count as alive. So while any of them
// does not respond, the deploy is validated and planned again.
func (d *Deployer) findRecipient(ctx context.Context, fn *perigee.Function, plan placement.Plan, revision, pointer []byte, offer func(perigee.NodeID) error) (recipient, error) {
	deadline := time.Now().Add(replanTimeout)
	for {
		var failures error
		for _, node := range d.uploadOrder(fn, plan.Replicas) {
			err := offer(node)
			if ctx.Err() != nil {
				return recipient{}, context.Cause(ctx)
			}
			if err == nil {
				return recipient{node, plan}, nil
			}
			failures = errors.Join(failures, err)
		}

		if !errors.As(failures, new(noResponseError)) || time.Now().After(deadline) {
			return recipient{}, failures
		}
		if !backoff.Sleep(ctx, replanInterval) {
			return recipient{}, context.Cause(ctx)
		}

		var err error
		if _, plan, err = d.validateAndPlan(ctx, revision, pointer); err != nil {
			return recipient{}, errors.Join(err, failures)
		}
	}
}
