package deploy

import (
	"context"
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// proposal is a function as it would be if a revision went live, by any command.
type proposal struct {
	view *perigee.View
	next *perigee.Function // for a traffic split, Live is the candidate
	plan placement.Plan

	takesDomains bool // an operator lets the routes take customers' domains of other functions
	isRestore    bool // the function's data is replaced too
}

func (d *Deployer) propose(next *perigee.Function) *proposal {
	v := d.cfg.Gossip.View()
	return &proposal{view: v, next: next, plan: placement.NewPlanner(v).Plan(next)}
}

// checkGoingLive is the one list of checks for deploys, rollbacks, promotions, traffic splits, changes of placement and the
// restore of a function. It refuses a revision that could not serve, would break a hard rule, or would harm data or another
// function. The restore of a cluster does not pass through it, so `perigee status` has to report what such a restore brings back.
func (d *Deployer) checkGoingLive(ctx context.Context, p *proposal) error {
	ctx = group.WithRevision(ctx, group.Exempt) // a restore must not refuse the reads of these checks
	v, next := p.view, p.next

	// The revision needs a replica, values for its secrets, and nodes that understand its manifest keys.
	if err := checkCanServe(v, next, p.plan); err != nil {
		return err
	}

	// Its routes must not take the domains of another function's customers.
	if err := checkKeepsDomains(v.Desired, next); err != nil && !p.takesDomains {
		return err
	}

	// Its residency must leave a gateway for the hosts that it shares, and for those that need the same wildcard certificate.
	if err := checkKeepsGateways(v, next); err != nil {
		return err
	}

	// Neither the manifest nor an override may let a store leave the jurisdiction that a Worker has named for it.
	if err := checkJurisdictions(v.Desired, next); err != nil {
		return err
	}

	// Durable Objects must not be lost, or move out of their jurisdiction.
	if err := d.checkObjects(ctx, p); err != nil {
		return err
	}

	// A preview with a copy of another environment's data must keep that environment's hard rules.
	if err := d.cfg.State.CheckCopiedData(ctx, next); err != nil {
		return err
	}

	// The hard rules must allow the S3 services that hold its blobs.
	if d.cfg.Blobs == nil {
		return nil
	}
	return d.cfg.Blobs.CheckPromotion(ctx, next)
}

// checkProject is the list of checks that find a mistake in a new revision, which its author can correct. They never stop a
// rollback or a restore, whose revision cannot be corrected and may be the way out of an outage.
func (d *Deployer) checkProject(ctx context.Context, p *proposal) error {
	m := &p.next.Live.Manifest

	// A shared store's owner must consent and allow the planned replicas. A new store must not reuse another store's ID.
	if err := group.CheckDeployedStores(p.view, m, p.plan.Replicas); err != nil {
		return err
	}

	// The same goes for the classes of Durable Objects, except in a development cluster.
	if !d.cfg.Disposable {
		if err := manifest.CheckNewClasses(p.view, m); err != nil {
			return err
		}
	}

	// A database that was removed keeps its data for a while, so the key many must also match that of earlier revisions.
	if live := p.view.Desired.Functions[m.Name]; live != nil {
		for _, rev := range append([]*perigee.Revision{live.Live}, live.Kept...) {
			if err := manifest.CheckKeepsTenants(&rev.Manifest, m); err != nil {
				return err
			}
		}
	}

	// A server must stay one until its manifest chooses otherwise. `perigee dev` follows the program instead.
	if err := checkKeepsServer(p.view.Desired.Functions[m.Name], m); err != nil && !d.cfg.Disposable {
		return err
	}

	// The manifest must expect blobs where they are, and a new S3 service must work.
	if d.cfg.Blobs == nil {
		return nil
	}
	return d.cfg.Blobs.CheckChange(group.WithRevision(ctx, group.Exempt), p.next)
}

// returns reports whether a revision has been deployed before, as in a rollback, a change of placement or a restore.
func (d *Deployer) returns(rev *perigee.Revision) bool {
	_, _, recorded := d.cfg.Gossip.RevisionByID(rev.Manifest.Name, rev.ID)
	return recorded || d.isRestored(rev)
}

// isRestored reports whether a revision has the code of another one, from a backup. Any author can write the message that
// says so, but only operators restore.
func (d *Deployer) isRestored(rev *perigee.Revision) bool {
	author, _ := d.cfg.Gossip.Person(rev.Author)
	return author.Role == record.TokenOperator && rev.OriginalID() != rev.ID
}

// checkCanServe returns an error if fn's live revision could not serve requests.
func checkCanServe(v *perigee.View, fn *perigee.Function, plan placement.Plan) error {
	if err := checkManifestKeysSupported(&fn.Live.Manifest, v); err != nil {
		return err
	}
	if err := checkManifestKeysSupported(&perigee.Manifest{Placement: *fn.Policy()}, v); err != nil { // it may be an override
		return err
	}
	if names := v.Desired.Unset(&fn.Live.Manifest); len(names) > 0 {
		return fmt.Errorf("secret %s has no value: set it with `perigee secret set %s %s`", strings.Join(names, ", "), fn.Name, names[0])
	}
	if len(plan.Replicas) == 0 {
		return errUnsatisfied(plan)
	}
	return checkPrimaryServesAllCallers(v, fn)
}

// checkPrimaryServesAllCallers rejects a function with a single instance or with objects if no node may serve all of its clients.
func checkPrimaryServesAllCallers(v *perigee.View, fn *perigee.Function) error {
	if !fn.Live.Manifest.RunsAtPrimary() || len(fn.Policy().Callers) == 0 {
		return nil
	}
	for _, p := range v.Observed.Nodes {
		if mayServeAllCallers(v, fn, p) {
			return nil
		}
	}
	cause := "Durable Objects"
	if fn.Live.Manifest.Isolation == "single" {
		cause = `isolation = "single"`
	}
	return fmt.Errorf("with %s, one node serves all clients, but no node satisfies every rule in placement.callers: relax the rules, or deploy one function for each group of clients", cause)
}

func mayServeAllCallers(v *perigee.View, fn *perigee.Function, p *perigee.Peer) bool {
	_, ok := placement.AllowedForAllCallers(fn.Policy(), p.NodeClaims, v.Desired.Regions)
	return ok && !v.Desired.Revoked[p.ID]
}

func errUnsatisfied(plan placement.Plan) error {
	return fmt.Errorf("the function's placement can't be satisfied now: %s", strings.Join(plan.Unsatisfied, "; "))
}
