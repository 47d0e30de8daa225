package admin

import (
	"context"
	"fmt"
	"net/url"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// SetPlacement sets a placement override, which also applies to later deploys. A nil policy restores the live
// manifest's placement. The code is unchanged. If expect is set, that revision must be live.
func (p *UserClient) SetPlacement(ctx context.Context, name string, policy *perigee.Policy, expect perigee.RevisionID) (Placed, error) {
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
	if sameJSON(fn.Placement, policy) || (fn.Placement == nil && sameJSON(fn.Policy(), policy)) {
		return Placed{}, nil
	}
	ptr, err := currentPointer(fn)
	if err != nil {
		return Placed{}, fmt.Errorf("change the placement of %s: %w", name, err)
	}
	ptr.Placement = policy
	s, err := p.statusForSigning(ctx)
	if err != nil {
		return Placed{}, err
	}
	if policy != nil { // an older node would skip this check
		if key := bundle.UnsupportedManifestKey(&perigee.Manifest{Placement: *policy}, s.Manifests); key != "" {
			return Placed{}, fmt.Errorf("change the placement of %s: nothing was changed: %w", name, bundle.ErrUnknownKey(key, string(s.Node)))
		}
	}
	_, b, err := record.Sign(p.Key, p.Cluster, p.Epoch, s.Now, old.Heads, ptr)
	if err != nil {
		return Placed{}, err
	}
	return p.Place(ctx, b)
}

// Leaving lists the running nodes that have not confirmed that a function's hard rules hold there. They have not received
// the rules yet, or are finishing requests or handing over state.
func (c *Client) Leaving(ctx context.Context, name string) (ids []perigee.NodeID, err error) {
	return c.get[[]perigee.NodeID](ctx, "/v1/functions/"+url.PathEscape(name)+"/leaving")
}

// withEarlierNear returns m with near = "client" if it has no near key and the live revision has that value. Earlier
// releases stored it as the default, so the difference does not mean that the author has changed the manifest.
func withEarlierNear(m *perigee.Manifest, live *FunctionStatus) *perigee.Manifest {
	if m.Placement.Near != "" || live.Live.Manifest.Placement.Near != perigee.NearClient {
		return m
	}
	earlier := *m
	earlier.Placement.Near = perigee.NearClient
	return &earlier
}
