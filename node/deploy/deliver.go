package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
)

// largeCopyWait is how long a deploy waits for the second copy of a large revision, which then continues in the background.
// Over a slow link, it could otherwise use up the time of the whole deploy.
const largeCopyWait = 2 * time.Minute

// isLarge reports whether the transfer of a revision may take minutes.
func isLarge(rev *perigee.Revision) bool {
	return rev.Manifest.Container != nil || rev.Size > 16*perigee.MiB
}

// bundleSource says where a deploy finds its bundle. Exactly one field is set.
type bundleSource struct {
	archive    io.Reader
	uploadedTo perigee.NodeID
}

// deliverBundle delivers the archive and the records to the first replica that accepts them.
func (d *Deployer) deliverBundle(ctx context.Context, fn *perigee.Function, plan placement.Plan, archive io.Reader, progress func(admin.DeployEvent), revision, pointer []byte) (recipient, error) {
	to, needsArchive, err := d.findBundleRecipient(ctx, fn, plan, progress, revision, pointer)
	if err != nil {
		return to, err
	}

	// The archive can be read only once, so the node that has accepted it decides the result.
	if to.node == d.self {
		return to, d.deliverToSelf(ctx, fn, archive, progress)
	}

	// This node does not store the bundle, so the upload is streamed directly to the replica.
	var rest io.Reader = http.NoBody
	if needsArchive {
		rest = io.LimitReader(archive, int64(fn.Live.Size))
	} else if err := d.checkAuthorHasBundle(fn.Live, archive); err != nil { // knowing a digest must not give access to a bundle outside the author's scope
		return to, err
	}
	answer, err := d.postRecords(ctx, to.node, "/bundles", rest, revision, pointer)
	if err != nil {
		return to, fmt.Errorf("send the bundle to %s: %w", to.node, err)
	}

	reportAdmitted(progress, fn, to.node, decodeProbeResult(answer))
	return to, nil
}

// findBundleRecipient finds the first replica that accepts a bundle, and reports those that do not.
func (d *Deployer) findBundleRecipient(ctx context.Context, fn *perigee.Function, plan placement.Plan, progress func(admin.DeployEvent), revision, pointer []byte) (to recipient, needsArchive bool, err error) {
	reported := map[perigee.NodeID]bool{}
	to, err = d.findRecipient(ctx, fn, plan, revision, pointer, func(node perigee.NodeID) (err error) {
		if node == d.self {
			err = d.checkCanTakeBundle(fn.Live)
		} else {
			needsArchive, err = d.offerBundle(ctx, node, revision, pointer)
		}
		if err == nil || ctx.Err() != nil {
			return err
		}

		if !reported[node] {
			reported[node] = true
			progress(admin.DeployEvent{Step: admin.StepWaiting, Node: node, Revision: fn.Live.ID, Detail: err.Error()})
		}
		return fmt.Errorf("%s rejected the bundle: %w", node, err)
	})
	return to, needsArchive, err
}

// decodeProbeResult returns nil if a replica has sent no probe result.
func decodeProbeResult(answer []byte) *admin.DeployEvent {
	var e admin.DeployEvent
	if json.Unmarshal(answer, &e) != nil {
		return nil
	}
	return &e
}

// reportAdmitted reports that a node has loaded a revision. probe may be nil.
func reportAdmitted(progress func(admin.DeployEvent), fn *perigee.Function, on perigee.NodeID, probe *admin.DeployEvent) {
	progress(admin.DeployEvent{Step: admin.StepAdmitted, Node: on, Revision: fn.Live.ID})
	if probe != nil {
		progress(*probe)
	}
}

// checkCanTakeBundle checks this node's disk space. A container's layers are not in the archive, so they must be here already.
func (d *Deployer) checkCanTakeBundle(rev *perigee.Revision) error {
	if err := d.cfg.Worker.Room(rev); err != nil {
		return err
	}
	if len(d.cfg.Store.MissingLayers(&rev.Manifest)) > 0 {
		return errLayersMissing
	}
	return nil
}

// deliverToSelf receives the archive on this node, and reports the result of the revision's probe, if there is one.
func (d *Deployer) deliverToSelf(ctx context.Context, fn *perigee.Function, archive io.Reader, progress func(admin.DeployEvent)) error {
	if d.cfg.Store.Has(fn.Live.Bundle) {
		if err := d.checkAuthorHasBundle(fn.Live, archive); err != nil {
			return err
		}
	}

	answered, err := d.receiveBundle(ctx, fn, archive)
	if err != nil {
		return err
	}

	reportAdmitted(progress, fn, d.self, answered)
	return nil
}

// offerBundle asks a replica to accept a bundle and reports whether it needs the archive.
func (d *Deployer) offerBundle(ctx context.Context, to perigee.NodeID, records ...[]byte) (send bool, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, bundleOfferTimeout, fmt.Errorf("no response within %v", bundleOfferTimeout))
	defer cancel()

	answer, err := d.postRecords(reqctx.WithRetry(ctx), to, "/bundles/offer", http.NoBody, records...)
	if string(answer) == bundleOfferReplyLacksLayers {
		return false, errLayersMissing
	}
	return string(answer) == bundleOfferReplySend, err
}

// copyToSecondReplica copies the bundle to a second replica so that it survives the loss of the first. Failure is not
// an error, because background replication keeps retrying.
func (d *Deployer) copyToSecondReplica(ctx context.Context, fn *perigee.Function, plan placement.Plan, first perigee.NodeID, progress func(admin.DeployEvent), records ...[]byte) {
	if isLarge(fn.Live) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, largeCopyWait)
		defer cancel()
	}
	for _, id := range d.cfg.Worker.Nearest(plan.Replicas) {
		if id == first || id == d.self {
			continue
		}
		_, err := d.offerBundle(ctx, id, records...)
		if errors.Is(err, errLayersMissing) {
			progress(admin.DeployEvent{Step: admin.StepCopying, Node: id, Revision: fn.Live.ID})
			err = nil
		}
		if err == nil {
			_, err = d.postRecords(ctx, id, "/bundles/fetch/"+string(first), http.NoBody, records...)
		}
		switch {
		case err == nil:
			progress(admin.DeployEvent{Step: admin.StepCopied, Node: id, Revision: fn.Live.ID})
			return
		case ctx.Err() != nil:
			return
		}
		d.log.Warn("failed to copy a new bundle to a second replica", "function", fn.Name, "peer", id, "err", err)
		progress(admin.DeployEvent{Step: admin.StepWaiting, Node: id, Revision: fn.Live.ID, Detail: err.Error()})
	}
}

// awaitReplicaState waits until gossip shows that a replica has reached the given state, then gives other nodes time to
// learn it too.
func (d *Deployer) awaitReplicaState(ctx context.Context, fn *perigee.Function, replica perigee.NodeID, to perigee.Warmth) {
	peercall.Await(ctx, d.cfg.Gossip, replicaStateGossipTimeout, func() bool {
		p := d.cfg.Gossip.View().Observed.Nodes[replica]
		return p != nil && p.Revisions[fn.Live.ID] >= to
	})
	if !d.cfg.Disposable || replica != d.self {
		backoff.Sleep(ctx, worker.HeadStart)
	}
}
