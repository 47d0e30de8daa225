package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/placement"
)

// Nodes keep the code of the two revisions that were live last, whether or not they worked. They cannot consider canary
// results, because every node of every release must derive the same state from the same records. A deploy that would
// push out the last good revision therefore first records a rollback to it. That makes it the most recent predecessor
// for everything that follows the records: replicas, fallbacks, garbage collection and backups.

// canaryResult ranks revisions by what is known about them, from worst to best.
type canaryResult int

const (
	canaryFailed canaryResult = iota
	canaryUndecided
	canaryPassed
)

func canaryResultOf(fn *FunctionStatus, nodes []NodeStatus, id perigee.RevisionID) canaryResult {
	switch {
	case slices.ContainsFunc(fn.Revisions, func(r RevisionStatus) bool { return r.ID == id && len(r.Failed) > 0 }):
		return canaryFailed
	case slices.ContainsFunc(nodes, func(n NodeStatus) bool { return n.Revisions[id] >= perigee.Held && n.Trials[id] == perigee.TrialNone }):
		return canaryPassed
	}
	return canaryUndecided
}

// endangeredRevision returns the revision that the next deploy would push out, if it is better than both that remain.
// One of those must have failed. Otherwise a quick series of healthy deploys would keep returning to older code.
func endangeredRevision(fn *FunctionStatus, nodes []NodeStatus) *perigee.Revision {
	if len(fn.Kept) < 2 {
		return nil
	}
	live, previous := canaryResultOf(fn, nodes, fn.Live.ID), canaryResultOf(fn, nodes, fn.Kept[0].ID)
	if min(live, previous) == canaryFailed && canaryResultOf(fn, nodes, fn.Kept[1].ID) > max(live, previous) {
		return fn.Kept[1]
	}
	return nil
}

// keepLastGoodRevision records a rollback if a deploy would push out the last good revision. It returns that revision
// and updates fn.Heads and fn.Past, or returns "" if nothing was recorded.
func (p *Person) keepLastGoodRevision(ctx context.Context, fn *FunctionStatus, opt DeployOptions) (perigee.RevisionID, error) {
	if len(fn.Kept) < 2 || fn.Rollout == nil && fn.Function.Rollout == "" { // the live revision has passed on every replica
		return "", nil
	}
	nodes, err := p.Nodes(ctx)
	if err != nil {
		return "", err
	}
	good := endangeredRevision(fn, nodes)
	at := slices.IndexFunc(fn.Revisions, func(r RevisionStatus) bool { return good != nil && r.ID == good.ID })
	if at < 0 {
		return "", nil
	}
	if usable, err := p.hasSecrets(ctx, &good.Manifest); err != nil || !usable {
		return "", err
	}
	var id perigee.Digest
	if live := &fn.Live.Manifest; live.Private && !good.Manifest.Private || len(live.AllowedCallers) > 0 && !slices.Equal(live.AllowedCallers, good.Manifest.AllowedCallers) {
		err = fmt.Errorf("it admits other callers than the live revision: accept that with `perigee promote %s %s`", fn.Name, good.ID)
	} else {
		id, err = p.submitPointer(ctx, fn.Heads, &record.Pointer{
			Function: fn.Name, Revision: fn.Revisions[at].Record, Placement: placementOverrideToKeep(fn.Function, &good.Manifest.Placement), Past: fn.Past,
		})
	}
	switch {
	case err != nil && opt.Rollout == placement.RolloutAll:
		return "", nil
	case err != nil:
		return "", fmt.Errorf("cannot keep revision %s, the last good one: %w; to deploy without a fallback, add --rollout all", good.ID, err)
	}
	if fn.Past = slices.Concat(fn.Heads, fn.Past); len(fn.Past) > record.MaxPast {
		fn.Past = nil // the list starts over, as it does on a node
	}
	fn.Heads = []perigee.Digest{id}
	return good.ID, nil
}

// hasSecrets reports whether every secret that a manifest needs has a value.
func (p *Person) hasSecrets(ctx context.Context, m *perigee.Manifest) (bool, error) {
	missing := slices.Clone(m.SecretNames())
	if len(missing) == 0 {
		return true, nil
	}
	set, err := p.Secrets(ctx, m.Name)
	for _, s := range set {
		missing = slices.DeleteFunc(missing, func(name string) bool { return name == s.Name })
	}
	return len(missing) == 0, err
}

// submitPointer signs and submits a deployment record, and returns its ID.
func (p *Person) submitPointer(ctx context.Context, parents []perigee.Digest, ptr *record.Pointer) (perigee.Digest, error) {
	s, err := p.Status(ctx)
	if err != nil {
		return perigee.Digest{}, err
	}
	_, b, err := record.Sign(p.Key, p.Cluster, p.Epoch, s.Now, parents, ptr)
	if err == nil {
		_, err = p.Submit(ctx, b)
	}
	return record.ID(b), err
}
