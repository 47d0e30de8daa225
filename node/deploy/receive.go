package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// This file implements the replica's side of a deploy.

// firstRevisionProbeTimeout is how long a deploy waits for the probe of a function's first revision. After that, the
// revision goes live anyway.
const firstRevisionProbeTimeout = 5 * time.Second

// startupFailureTimeout is the same wait with placement.RolloutAll, which `perigee dev` and previews use for its speed.
const startupFailureTimeout = time.Second

// checkCanStoreRevision verifies a revision sent by a peer and checks that this node may store it and has enough disk space.
func (d *Deployer) checkCanStoreRevision(ctx context.Context, revision, pointer []byte) (*perigee.Function, error) {
	fn, err := d.proposedFunction(ctx, revision, pointer)
	if err != nil {
		return nil, err
	}
	self := d.cfg.Self
	if rule, ok := placement.Allowed(fn.Policy(), self, d.cfg.Gossip.View().Desired.Regions); !ok {
		return nil, fmt.Errorf("node %s in %s may not hold %s: %s", self.ID, self.Region, fn.Name, rule)
	}
	if p := d.cfg.Gossip.View().Observed.Nodes[self.ID]; p != nil && !p.Routable() {
		return nil, fmt.Errorf("%s is stopping", self.ID)
	}
	if why, ok := placement.CanRun(&fn.Live.Manifest, d.cfg.Gossip.View().Observed.Nodes[self.ID]); !ok {
		return nil, errors.New(why)
	}
	if err := d.cfg.Worker.Room(fn.Live); err != nil {
		return nil, err
	}
	return fn, nil
}

// receiveBundle stores, compiles and loads an uploaded bundle. It returns the probe result, or nil if there is nothing
// to report. The revision is registered as pending so that a second replica can download it before the records are written.
//
// If the revision is already live, this is a placement change. It is then not loaded until the new rules are recorded,
// because peers do not share its secrets with a node that the old rules exclude.
func (d *Deployer) receiveBundle(ctx context.Context, fn *perigee.Function, archive io.Reader) (probeResult *admin.DeployEvent, err error) {
	var migrations, editWarning, pageWarning, randomWarning, memoryWarning string
	defer func() { probeResult, err = d.withMigrationReport(migrations, fn, probeResult, err) }()
	err = d.withPendingDeploy(fn, func() (err error) {
		began := time.Now()
		if err := d.storeUpload(ctx, fn.Live, archive); err != nil {
			return err
		}

		// A release command cannot start long after it was signed, so fail before the migrations take effect.
		if time.Since(began) > Timeout && d.awaitsRelease(fn) {
			return fmt.Errorf("the upload took more than %v, so the release command can no longer start: "+
				"set DeployOptions.Archive, or deploy over a faster connection", Timeout)
		}
		if err := d.cfg.Worker.Expect(fn); err != nil { // the registration may have expired during a long upload
			return err
		}

		if editWarning, err = d.checkEditedMigrations(ctx, fn.Live); err != nil {
			return err
		}
		if migrations, err = d.applyMigrations(ctx, fn); err != nil {
			return err
		}
		if d.awaitsRelease(fn) { // The probe may need what the release command does.
			return d.cfg.Worker.Ensure(ctx, fn.Live, perigee.Held, "")
		}
		to := perigee.Warm
		if live := d.cfg.Gossip.View().Desired.Functions[fn.Name]; live != nil && live.Live.ID == fn.Live.ID {
			to = perigee.Held
		}
		if err := d.prepareStateForProbe(ctx, fn); err != nil {
			return err
		}
		if err := d.cfg.Worker.Ensure(ctx, fn.Live, to, ""); err != nil {
			return err
		}
		if randomWarning, err = d.checkSharesNoRandomness(fn.Live); err != nil {
			return err
		}
		if memoryWarning, err = d.checkStartupFitsIsolation(fn.Live); err != nil {
			return err
		}
		if fn.Rollout == placement.RolloutAll {
			probeResult = d.startupFailure(ctx, fn)
		} else if probeResult, err = d.awaitProbe(ctx, fn); err != nil {
			return err
		}
		pageWarning, err = d.checkFrontPage(ctx, fn)
		return err
	})
	if err != nil {
		return nil, err
	}
	probeResult = d.withWarning(probeResult, fn.Live.ID, pageWarning)
	probeResult = d.withWarning(probeResult, fn.Live.ID, randomWarning)
	probeResult = d.withWarning(probeResult, fn.Live.ID, memoryWarning)
	probeResult = d.withWarning(probeResult, fn.Live.ID, editWarning)
	return d.withWarning(probeResult, fn.Live.ID, d.cfg.Worker.StartWarning(fn.Live.ID)), nil
}

// storeUpload stores the archive of a revision, unless this node already has it.
func (d *Deployer) storeUpload(ctx context.Context, rev *perigee.Revision, archive io.Reader) error {
	if d.cfg.Store.Has(rev.Bundle) {
		return nil
	}
	size := int64(rev.Size)
	if err := d.cfg.Store.Put(ctx, rev.Bundle, size, io.LimitReader(archive, size)); err != nil {
		return fmt.Errorf("on %s: %w", d.self, wrapUploadTimeout(err))
	}
	// Over HTTP/1, net/http notices a client that disconnects only after the end of the request body has been read.
	_, _ = io.CopyN(io.Discard, archive, 1)
	return nil
}

// withWarning adds a warning, which may be "", to the probe result, and creates a result for it if there was no probe.
func (d *Deployer) withWarning(probeResult *admin.DeployEvent, id perigee.RevisionID, warning string) *admin.DeployEvent {
	if warning == "" {
		return probeResult
	}
	if probeResult == nil {
		probeResult = &admin.DeployEvent{Step: admin.StepAnswered, Node: d.self, Revision: id, Detail: "skipped"}
	}
	probeResult.Detail += "; warning: " + warning
	return probeResult
}

// awaitProbe waits for the probe of a newly loaded revision, before it receives any traffic. A revision that fails must
// not be recorded, because it would displace one that is kept for rollbacks.
func (d *Deployer) awaitProbe(ctx context.Context, fn *perigee.Function) (*admin.DeployEvent, error) {
	timeout := Timeout // the function's own timeout applies first
	if d.cfg.Gossip.View().Desired.Functions[fn.Name] == nil {
		timeout = firstRevisionProbeTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answer, bad, asked, err := d.cfg.Worker.Answered(ctx, fn.Live.ID)
	var obstacle error
	if v := d.cfg.Gossip.View(); len(v.Desired.Primaries[fn.Name]) > 0 {
		obstacle = d.checkPlacementAllowsState(v, fn.Name)
	}
	switch {
	case err != nil && obstacle != nil:
		return nil, fmt.Errorf("the probe on %s failed: %w; it cannot use the function's data, because %w", d.self, err, obstacle)
	case err != nil:
		return nil, fmt.Errorf("the probe on %s failed: %w: fix the function, set `health` in its manifest to a path "+
			"that it can serve, or deploy it anyway with --rollout all", d.self, err)
	case !asked:
		return nil, nil
	case (bad || answer == "") && probeLackedState(d.cfg.Gossip.View(), fn, answer):
		answer, bad = "skipped, because a new function gets its buckets and queues only when it goes live; set `health` to check it earlier", false
	case answer == "":
		answer, bad = fmt.Sprintf("no response within %v", timeout), true
	}
	return &admin.DeployEvent{
		Step:     admin.StepAnswered,
		Node:     d.self,
		Revision: fn.Live.ID,
		Detail:   answer,
		Failed:   bad,
	}, nil
}

// checkFrontPage checks a new revision's front page. It leaves out a revision that returns, as in a rollback or a restore, and
// the reloads of `perigee dev`, whose user has the page open.
func (d *Deployer) checkFrontPage(ctx context.Context, fn *perigee.Function) (warning string, err error) {
	isReload := d.cfg.Disposable && fn.Rollout == placement.RolloutAll
	if d.returns(fn.Live) || isReload {
		return "", nil
	}

	warning, err = d.cfg.Worker.CheckFrontPage(ctx, fn)
	if err != nil {
		return "", fmt.Errorf("the probe on %s failed: %w: fix the page, or deploy it anyway with --rollout all; "+
			"if `health` in the manifest names another path, such a fault is only a warning", d.self, err)
	}
	return warning, nil
}

// startupFailure returns a warning if the module of a new function does not start, or else nil. Loading misses that in
// a module that restarts for each request. The revision goes live regardless, as placement.RolloutAll demands.
func (d *Deployer) startupFailure(ctx context.Context, fn *perigee.Function) *admin.DeployEvent {
	if m := &fn.Live.Manifest; m.Source != "" || m.Container != nil || d.cfg.Gossip.View().Desired.Functions[fn.Name] != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, startupFailureTimeout)
	defer cancel()
	answer, _, _, err := d.cfg.Worker.Answered(ctx, fn.Live.ID)
	if err != nil {
		answer = err.Error()
	}
	if !strings.Contains(answer, "during startup") || probeLackedState(d.cfg.Gossip.View(), fn, answer) {
		return nil
	}
	return &admin.DeployEvent{Step: admin.StepAnswered, Node: d.self, Revision: fn.Live.ID, Detail: answer, Failed: true}
}

// copyBundleFrom downloads a revision from a peer and compiles it. It is not loaded until it has passed its canary run on
// that peer.
func (d *Deployer) copyBundleFrom(ctx context.Context, fn *perigee.Function, from perigee.NodeID) error {
	return d.withPendingDeploy(fn, func() error { return d.cfg.Worker.Ensure(ctx, fn.Live, perigee.Held, from) })
}

// withPendingDeploy registers a revision as pending while load runs and until its records arrive.
func (d *Deployer) withPendingDeploy(fn *perigee.Function, load func() error) error {
	defer d.cfg.Worker.UseRevision(fn.Live)()
	if err := d.cfg.Worker.Expect(fn); err != nil {
		return err
	}
	if err := load(); err != nil {
		d.cfg.Worker.Abandon(fn.Live.ID)
		return err
	}
	return d.cfg.Worker.Expect(fn) // registering the deploy again restarts its expiry timer
}

// wrapUploadTimeout turns a read timeout into a clearer error.
func wrapUploadTimeout(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("upload stalled: %w", err)
	}
	return err
}
