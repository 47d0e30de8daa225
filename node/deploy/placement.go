package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// This file implements placement changes. A change is a signed record that selects the live revision again, with new
// rules. It is verified and planned like a deploy. If no replica in the new plan has the bundle, it is copied to one
// first. Otherwise the function would be unavailable until a node had compiled it. Once the record is written, nodes
// that the new hard rules exclude take no new requests. They finish the running ones, hand over the state and delete
// the data, within perigee.RuleChangeGrace.

// changePlacement changes where a function runs. pointer is a signed record that names the live revision and the new
// placement rules.
func (d *Deployer) changePlacement(ctx context.Context, pointer []byte) (out admin.Placed, err error) {
	ctx, limit := withTimeLimit(ctx, Timeout, fmt.Errorf("timed out after %v", Timeout))
	defer limit.stop()

	_, ptr, err := decodeRecord[*record.Pointer](pointer)
	if err != nil {
		return out, fmt.Errorf("change placement: decode the signed record with the new rules: %w", err)
	}
	defer func() {
		if err != nil {
			// OrRestarts substitutes peercall.ErrRestarts if an in-place upgrade caused the error.
			err = fmt.Errorf("change the placement of %s: nothing was changed: %w", ptr.Function, peercall.OrRestarts(ctx, err))
		}
	}()

	live := d.cfg.Gossip.View().Desired.Functions[ptr.Function]
	if live == nil || live.Live.ID != record.RevisionID(ptr.Revision) {
		return out, fmt.Errorf("revision %s is not the live one: see `perigee show %s`", record.RevisionID(ptr.Revision), ptr.Function)
	}
	revision, ok := d.cfg.Gossip.Record(ptr.Revision)
	if !ok {
		return out, fmt.Errorf("the record of revision %s is not known here yet: try again in a moment", live.Live.ID)
	}

	fn, plan, err := d.validateAndPlan(ctx, revision, pointer) // fn is the function with the new rules
	if err != nil {
		return out, err
	}

	// A replica of the new plan must have the bundle before the rules change.
	first := d.mostReadyReplica(fn, plan)
	if first == "" {
		if !d.cfg.Store.HasRevision(fn.Live) {
			limit.timer.Reset(UploadTimeout) // only the node that sends the bundle sees the progress, and it has its own limit
			return d.forwardPlacement(ctx, fn, pointer)
		}
		if first, err = d.sendStoredBundle(ctx, limit, fn, plan, revision, pointer); err != nil {
			return out, err
		}
		out.Brought = first
	}

	// The commit is refused if first has gone down, or the function was changed meanwhile.
	ack, err := d.commitRecords(ctx, fn, first, revision, pointer)
	if err != nil {
		return out, err
	}
	out.Changed, out.Stored = true, ack.Stored
	d.log.Info("placement changed", "function", fn.Name, "revision", fn.Live.ID, "stored", ack.Stored)
	return out, nil
}

// mostReadyReplica returns the warmest planned replica that has the bundle, or "" if there is none.
func (d *Deployer) mostReadyReplica(fn *perigee.Function, plan placement.Plan) (best perigee.NodeID) {
	nodes, bestState := d.cfg.Gossip.View().Observed.Nodes, perigee.Absent
	for _, id := range plan.Replicas {
		if p := nodes[id]; p != nil && p.Routable() && p.Revisions[fn.Live.ID] > bestState {
			best, bestState = id, p.Revisions[fn.Live.ID]
		}
	}
	return best
}

// sendStoredBundle sends this node's copy of the bundle to a planned replica.
func (d *Deployer) sendStoredBundle(ctx context.Context, limit *timeLimit, fn *perigee.Function, plan placement.Plan, revision, pointer []byte) (perigee.NodeID, error) {
	defer d.cfg.Worker.UseRevision(fn.Live)()
	if err := d.sendStoredLayers(ctx, limit, fn, plan, revision, pointer); err != nil {
		return "", err
	}
	archive, _, err := d.cfg.Store.Open(fn.Live.Bundle)
	if err != nil {
		return "", err
	}
	defer archive.Close()
	to, err := d.deliverBundle(ctx, fn, plan, limit.extendedBy(archive), func(admin.DeployEvent) {}, revision, pointer)
	if err != nil {
		return "", err
	}
	d.awaitReplicaState(ctx, fn, to.node, perigee.Held)
	return to.node, nil
}

// placementMethod carries the record of a placement change from a node that lacks the bundle.
var placementMethod = peercall.Method[[]byte, admin.Placed]{Route: "POST /placement", MaxRequest: record.MaxSize + 1}

// forwardPlacement forwards a placement change to the nearest node that has the bundle.
func (d *Deployer) forwardPlacement(ctx context.Context, fn *perigee.Function, pointer []byte) (out admin.Placed, err error) {
	replicas := d.cfg.Worker.Replicas(fn.Live.ID)
	if len(replicas) == 0 {
		return out, errors.New("no running node has the function's bundle: deploy it again from its sources")
	}
	ctx, done := peercall.Outlasting(ctx)
	defer done()
	out, err = placementMethod.Send(ctx, d.cfg.Control(replicas[0]), pointer)
	if err != nil {
		return out, fmt.Errorf("forward the change to %s, which has the bundle: %w", replicas[0], err)
	}
	return out, nil
}

// ServePlacement handles POST /v1/placement. The body is a signed record that names the live revision and the new
// placement rules.
func (d *Deployer) ServePlacement(r *http.Request) (any, error) {
	pointer, err := io.ReadAll(io.LimitReader(r.Body, record.MaxSize+1))
	if err != nil {
		return nil, fmt.Errorf("read the signed record with the new placement rules: %w", err)
	}
	return d.changePlacement(r.Context(), pointer)
}

// acceptPlacement applies a placement change that another node has forwarded.
func (d *Deployer) acceptPlacement(ctx context.Context, _ perigee.NodeClaims, pointer []byte) (admin.Placed, error) {
	_, ptr, err := decodeRecord[*record.Pointer](pointer)
	if err != nil {
		return admin.Placed{}, err
	}
	if live := d.cfg.Gossip.View().Desired.Functions[ptr.Function]; live == nil || !d.cfg.Store.HasRevision(live.Live) {
		return admin.Placed{}, errors.New("this node no longer has the bundle: try again")
	}
	return d.changePlacement(ctx, pointer)
}
