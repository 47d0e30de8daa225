package admin

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/queueaccess"
	"github.com/perigee-edge/perigee/placement"
)

// Compatibility is the release whose defaults a deploy uses if its manifest names none.
type Compatibility struct {
	Release string
	From    string // the function that has this release now; "" for a new function
	Assumed bool   // that function's revision does not record its release, and no node could inspect its bundle
}

// Compatibility returns the release that a deploy of m takes over. A preview and a new environment follow production. A
// new function gets the newest defaults that all nodes provide.
func (c *Client) Compatibility(ctx context.Context, m *perigee.Manifest) (Compatibility, error) {
	names := []string{m.Name}
	if m.Environment.Of != "" {
		names = append(names, m.Environment.Of)
	}
	if m.Environment.IsPreview() {
		slices.Reverse(names)
	}
	for _, name := range names {
		fn, _, err := c.Function(ctx, name)
		if err == nil {
			return c.compatibilityOf(ctx, fn), ctx.Err()
		}
		if !errors.Is(err, ErrNotFound) {
			return Compatibility{}, err
		}
	}
	level, err := c.lowestLevel(ctx)
	return Compatibility{Release: defaults.NewestAt(level)}, err
}

func (c *Client) compatibilityOf(ctx context.Context, fn *FunctionStatus) Compatibility {
	rev := fn.Live
	if r := fn.Rollout; r != nil && r.Stage == placement.StageStopped { // raising the release may be why it failed
		if i := slices.IndexFunc(fn.Kept, func(kept *perigee.Revision) bool { return kept.ID == r.Before }); i >= 0 {
			rev = fn.Kept[i]
		}
	}

	out := Compatibility{Release: bundle.CompatibilityOf(rev), From: fn.Name}
	if out.Release != "" {
		return out
	}

	err := c.get(ctx, "/v1/functions/"+url.PathEscape(fn.Name)+"/compatibility?revision="+string(rev.ID), &out.Release)
	if err == nil && out.Release != "" {
		return out
	}

	// The deploy must go on, because it is also how a lost bundle is replaced. Commands are rarely downgraded.
	out.Release, out.Assumed = defaults.Oldest, true
	isEarlierFromNewerCLI := func(r RevisionStatus) bool {
		usesNewerFields := r.Placement.Near == "" || r.Commit != "" || r.Message != ""
		return r.Created.Before(rev.Created) && usesNewerFields
	}
	if slices.ContainsFunc(fn.Revisions, isEarlierFromNewerCLI) {
		out.Release = defaults.LastUnrecorded
	}
	return out
}

// lowestLevel returns the lowest known feature level of the nodes. A stopped node counts, because it may return.
func (c *Client) lowestLevel(ctx context.Context) (uint32, error) {
	nodes, err := c.Nodes(ctx)
	level := uint32(feature.Level)
	for _, n := range nodes {
		if n.Version != "" {
			level = min(level, n.Manifests)
		}
	}
	return level, err
}

// withCompatibility returns a copy of m that records its release, in a form that every node reports.
func (c *Client) withCompatibility(ctx context.Context, m *perigee.Manifest) (*perigee.Manifest, error) {
	out := bundle.WithoutCompatibilityComment(*m)
	if out.Compatibility == "" {
		inherited, err := c.Compatibility(ctx, m)
		if err != nil {
			return nil, err
		}
		out.Compatibility = inherited.Release
	}
	defaults.Select(&out, out.Compatibility)
	level, err := c.lowestLevel(ctx)
	if !feature.Compatibility.InLevel(level) {
		out = bundle.WithCompatibilityComment(out)
	}
	return &out, err
}

// hasManifest reports whether a revision has the release of m, and all that the author of m wrote.
func hasManifest(rev *perigee.Revision, m *perigee.Manifest) bool {
	a, b := bundle.WithoutCompatibilityComment(rev.Manifest), bundle.WithoutCompatibilityComment(*m)
	a.Compatibility = cmp.Or(bundle.CompatibilityOf(rev), defaults.Oldest)
	a.QueueExemptions, b.QueueExemptions = nil, nil
	a, b = bundle.WithStatedLevel(a), bundle.WithStatedLevel(b)
	return sameJSON(&a, &b) && !queueaccess.ClosesQueues(&rev.Manifest, m)
}
