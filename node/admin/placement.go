package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// SetPlacement sets a placement override, which also applies to later deploys. A nil policy restores the live
// manifest's placement. The code is unchanged. If expect is set, that revision must be live.
func (p *Person) SetPlacement(ctx context.Context, name string, policy *perigee.Policy, expect perigee.RevisionID) (Placed, error) {
	fn, old, err := p.Function(ctx, name)
	if err != nil {
		return Placed{}, err
	}
	if expect != "" && expect != fn.Live.ID {
		return Placed{}, fmt.Errorf("change the placement of %s: nothing was changed: revision %s is live, not %s: see `perigee show %s`", name, fn.Live.ID, expect, name)
	}
	if len(old.Heads) > 1 {
		return Placed{}, fmt.Errorf("change the placement of %s: nothing was changed: concurrent changes conflict: "+
			"resolve the conflict first with `perigee promote %s REVISION`", name, name)
	}
	if sameJSON(fn.Placement, policy) || fn.Placement == nil && sameJSON(fn.Policy(), policy) {
		return Placed{}, nil
	}
	at := slices.IndexFunc(fn.Revisions, func(r RevisionStatus) bool { return r.ID == fn.Live.ID })
	if at < 0 {
		return Placed{}, fmt.Errorf("change the placement of %s: the node does not list its live revision %s", name, fn.Live.ID)
	}
	s, err := p.Status(ctx)
	if err != nil {
		return Placed{}, err
	}
	_, b, err := record.Sign(p.Key, p.Cluster, p.Epoch, s.Now, old.Heads, &record.Pointer{
		Function: name, Revision: fn.Revisions[at].Record, Placement: policy, Rollout: fn.Function.Rollout, Past: old.Past,
	})
	if err != nil {
		return Placed{}, err
	}
	return p.Place(ctx, b)
}
