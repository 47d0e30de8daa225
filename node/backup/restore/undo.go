package restore

import (
	"context"
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// Reinstate puts a set-aside copy back into service together with a revision. As in a restore, the data is on hold until that is live.
func (c *Cluster) Reinstate(ctx context.Context, function string, aside admin.ReplacedState, id perigee.RevisionID) error {
	live, _, err := c.Admin.Function(ctx, function)
	if err != nil {
		return err
	}
	rev := storedRevision(live, id)
	if rev == nil {
		return fmt.Errorf("nothing was changed: no running node has revision %s of %s: deploy its code first, and leave out --revision", id, function)
	}
	reinstate := func() error {
		return c.Admin.ReinstateStateFor(ctx, function, rev.OriginalID(), aside.Node, aside.Copy)
	}
	if runsAlone(live, id) {
		return reinstate()
	}
	if c.Admin.Key == nil {
		return errors.New("nothing was changed: changing the revision must be signed: add --key")
	}
	if stored := live.ManifestOf(id); stored != nil {
		m := *stored
		m.Placement = m.Placement.WithHard(live.Policy()) // as in the promotion below
		if err := c.checkSecrets(ctx, &m); err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		if err := c.Admin.CheckRestore(ctx, &m); err != nil {
			return fmt.Errorf("nothing was changed: revision %s cannot serve: %w", id, err)
		}
	}
	if err := reinstate(); err != nil {
		return err
	}
	if _, err := c.Admin.Promote(ctx, function, id, admin.DeployOptions{Rollout: placement.RolloutAll}); err != nil {
		return fmt.Errorf("the data is back, but is unavailable until you run `perigee promote %s %s --rollout all`: %w", function, id, err)
	}
	return c.AwaitServing(c.Admin, function, id)
}
