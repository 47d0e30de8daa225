// Package deploy takes deploys and changes of placement: on the node that a person asks, and on those that get the bundle
// from it. It writes the records that make a revision live. What a holder does with a bundle is package worker's business.
package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/state"
)

// Deployer takes deploys. A deploy walks one way: verify the signed records, plan, stream the bundle
// to an eligible holder (this node only if it is one), which admits and loads it; copy it to a second
// holder; then, and only then, write the records. Nobody sees a revision that is not warm somewhere. One that crashes at its
// first question is not recorded, since each recorded one takes the place of an older one to go back to.
//
// A deploy that ends before its records are written leaves nothing to see: what holders have of it
// they let go of later, and a new try finds it there.
type Deployer struct {
	self    perigee.NodeID
	claims  perigee.NodeClaims
	gossip  *gossip.Gossip
	store   *bundle.Store
	rep     *worker.Replicator
	state   *state.Service
	control func(perigee.NodeID) http.RoundTripper
	metrics *Metrics
	log     *slog.Logger

	places chan struct{} // one for each deploy that may be under way here
	commit sync.Mutex    // one deploy is recorded at a time: of two of a function, the second is told
}

const (
	Timeout      = worker.DeployTime
	AuthorWait   = 2 * time.Second // for the record that makes a key known, when somebody has just logged in
	maxDeploys   = 16              // at once
	offerTimeout = 5 * time.Second // a holder that died a moment ago is silent
	newsTime     = 5 * time.Second // for the news that a holder is warm

	// What a bundle may have at most: the limits of package bundle and room for headers.
	MaxArchive = bundle.MaxWasm + bundle.MaxFiles + 32*perigee.MiB
)

// Config says with what a deployer works.
type Config struct {
	Self    perigee.NodeClaims
	Gossip  *gossip.Gossip
	Store   *bundle.Store
	Worker  *worker.Replicator
	State   *state.Service
	Control func(perigee.NodeID) http.RoundTripper
	Metrics *Metrics
	Logger  *slog.Logger
}

// New returns a deployer, which starts nothing by itself.
func New(cfg Config) *Deployer {
	return &Deployer{
		self: cfg.Self.ID, claims: cfg.Self, gossip: cfg.Gossip, store: cfg.Store, rep: cfg.Worker, state: cfg.State,
		control: cfg.Control, metrics: cfg.Metrics, log: cfg.Logger, places: make(chan struct{}, maxDeploys),
	}
}

// Deploy runs one deploy and tells progress of each step.
func (d *Deployer) Deploy(ctx context.Context, revision, pointer []byte, archive io.Reader, progress func(admin.DeployEvent)) (last admin.DeployEvent, err error) {
	defer func() { d.metrics.deployed(err) }()
	ctx, cancel := context.WithTimeoutCause(ctx, Timeout, fmt.Errorf("timed out after %v", Timeout))
	defer cancel()
	select {
	case d.places <- struct{}{}:
		defer func() { <-d.places }()
	case <-ctx.Done():
		return last, context.Cause(ctx)
	}
	fn, plan, err := d.prepare(ctx, revision, pointer)
	if err != nil {
		return last, fmt.Errorf("deploy%s: nothing was changed: %w", nameOf(fn), control.OrRestarts(ctx, err))
	}
	first, err := d.place(ctx, fn, plan, archive, progress, revision, pointer)
	if err != nil {
		return last, fmt.Errorf("deploy %s: nothing was changed: %w", fn.Name, control.OrRestarts(ctx, err))
	}
	d.spread(ctx, fn, plan, first, progress, revision, pointer)
	d.awaitNews(ctx, fn, first, perigee.Warm)
	if err := d.foundState(ctx, fn, first); err != nil {
		return last, fmt.Errorf("deploy %s: nothing was changed: choose a primary for its buckets: %w", fn.Name, control.OrRestarts(ctx, err))
	}
	ack, err := d.record(ctx, fn, first, revision, pointer)
	if err != nil {
		return last, fmt.Errorf("deploy %s: nothing was changed: %w", fn.Name, control.OrRestarts(ctx, err))
	}
	d.log.Info("function deployed", "function", fn.Name, "revision", fn.Live.ID, "author", fn.Live.Author, "stored", ack.Stored)
	return admin.DeployEvent{Step: admin.StepRecorded, Revision: fn.Live.ID, Stored: ack.Stored, Done: true}, nil
}

// prepare checks all that can be checked before a byte of the bundle is read, and plans. With an error
// the function is nil if not even its name is known.
func (d *Deployer) prepare(ctx context.Context, revision, pointer []byte) (fn *perigee.Function, plan placement.Plan, err error) {
	fn, err = d.candidate(ctx, revision, pointer)
	if err != nil {
		return nil, plan, err
	}
	if err := d.checkHeads(fn, pointer); err != nil {
		return fn, plan, err
	}
	if err := d.CheckAccounts(revision, pointer); err != nil {
		return fn, plan, err
	}
	view := d.gossip.View()
	if err := checkKeys(&fn.Live.Manifest, view); err != nil {
		return fn, plan, err
	}
	if names := view.Desired.Unset(&fn.Live.Manifest); len(names) > 0 {
		return fn, plan, fmt.Errorf("secret %s has no value: set it with `perigee secret set %s %s`", strings.Join(names, ", "), fn.Name, names[0])
	}
	plan = placement.NewPlanner(view).Plan(fn)
	if len(plan.Holders) == 0 || len(plan.Unsatisfied) > 0 && !samePlacement(view.Desired.Functions[fn.Name], fn) {
		return fn, plan, fmt.Errorf("its placement can't be satisfied now: %s", strings.Join(plan.Unsatisfied, "; "))
	}
	return fn, plan, nil
}

// nameOf is a function's name for an error, after a space; "" = it is not known.
func nameOf(fn *perigee.Function) string {
	if fn == nil {
		return ""
	}
	return " " + fn.Name
}

// samePlacement reports whether a function is live with the same placement. Then a new revision
// changes nothing about where it runs, and a repair need not wait until a lost region is back.
func samePlacement(live, fn *perigee.Function) bool {
	if live == nil {
		return false
	}
	was, errWas := json.Marshal(live.Policy())
	is, errIs := json.Marshal(fn.Policy())
	return errWas == nil && errIs == nil && bytes.Equal(was, is)
}

// candidate returns the function as it would be with the signed pointer in force, which must make this
// revision live. It checks the records' signatures, their author's rights, the manifest and the
// placement, as every node will.
func (d *Deployer) candidate(ctx context.Context, revision, pointer []byte) (*perigee.Function, error) {
	if err := d.verify(ctx, revision, pointer); err != nil {
		return nil, err
	}
	r, p, err := open[*record.Revision](revision)
	if err != nil {
		return nil, err
	}
	_, ptr, err := open[*record.Pointer](pointer)
	if err != nil {
		return nil, fmt.Errorf("the pointer record: %w", err)
	}
	if ptr.Function != p.Manifest.Name || ptr.Revision != record.ID(revision) {
		return nil, errors.New("the pointer record does not refer to the submitted revision")
	}
	fn := &perigee.Function{
		Name: p.Manifest.Name, Head: record.ID(pointer), Placement: ptr.Placement, Rollout: ptr.Rollout,
		Live: &perigee.Revision{
			ID: record.RevisionID(record.ID(revision)), Manifest: p.Manifest, Bundle: p.Bundle, Size: p.Size, Author: r.Key, Created: r.HLC.Time(),
		},
	}
	m := p.Manifest
	m.Placement = *fn.Policy()
	if err := CheckManifest(&m, d.gossip.View().Desired.Regions); err != nil {
		return nil, err
	}
	if p.Size <= 0 || p.Size > MaxArchive {
		return nil, fmt.Errorf("invalid bundle size of %d bytes: expected 1 to %d", p.Size, MaxArchive)
	}
	return fn, nil
}

// verify has gossip verify records. An author that it does not know yet may become known in a
// moment: somebody who has just logged in at another node.
func (d *Deployer) verify(ctx context.Context, records ...[]byte) (err error) {
	control.Await(ctx, d.gossip, AuthorWait, func() bool {
		err = d.gossip.Verify(records...)
		return gossip.RuleOf(err) != gossip.RuleAuthor
	})
	return err
}

// open decodes a record that must have a payload of one kind.
func open[P record.Payload](b []byte) (*record.Record, P, error) {
	var none P
	r, err := record.Decode(b)
	if err != nil {
		return nil, none, err
	}
	p, err := r.Open()
	if err != nil {
		return nil, none, err
	}
	want, ok := p.(P)
	if !ok {
		return nil, none, fmt.Errorf("unexpected %s record", r.Kind)
	}
	return r, want, nil
}

// checkHeads requires that the pointer replaces what is live now.
func (d *Deployer) checkHeads(fn *perigee.Function, pointer []byte) error {
	r, _, err := open[*record.Pointer](pointer)
	if err != nil {
		return err
	}
	for _, head := range d.gossip.Heads(fn.Name) {
		if head != record.ID(pointer) && !slices.Contains(r.Parents, head) {
			return fmt.Errorf("somebody else changed %s in the meantime: see `perigee show %s`, then try again to "+
				"overwrite that change", fn.Name, fn.Name)
		}
	}
	return nil
}

// place brings the archive to a planned holder: this node if it is one, else the nearest that takes
// it, which gets the records, too. It returns that node.
func (d *Deployer) place(ctx context.Context, fn *perigee.Function, plan placement.Plan, archive io.Reader, progress func(admin.DeployEvent), records ...[]byte) (perigee.NodeID, error) {
	admitted := admin.DeployEvent{Step: admin.StepAdmitted, Node: d.self, Revision: fn.Live.ID}
	var errs []error
	plan.Holders = d.firstHolders(fn, plan.Holders)
	if slices.Contains(plan.Holders, d.self) {
		err := d.rep.Room(fn.Live)
		if err == nil {
			answered, err := d.take(ctx, fn, archive)
			if err != nil {
				return "", err
			}
			progress(admitted)
			if answered != nil {
				progress(*answered)
			}
			return d.self, nil
		}
		errs = append(errs, fmt.Errorf("%s rejected the bundle: %w", d.self, err))
		progress(admin.DeployEvent{Step: admin.StepWaiting, Node: d.self, Revision: fn.Live.ID, Detail: err.Error()})
	}
	// This node does not keep the bundle: what arrives goes straight on to one that does.
	for _, to := range d.rep.Nearest(plan.Holders) {
		if to == d.self {
			continue
		}
		send, err := d.offer(ctx, to, records...)
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s rejected the bundle: %w", to, err))
			progress(admin.DeployEvent{Step: admin.StepWaiting, Node: to, Revision: fn.Live.ID, Detail: err.Error()})
			continue
		}
		var rest io.Reader = http.NoBody
		if send {
			rest = io.LimitReader(archive, int64(fn.Live.Size))
		}
		answer, err := d.post(ctx, to, "/bundles", rest, records...)
		if err != nil {
			return "", fmt.Errorf("send the bundle to %s: %w", to, err) // it was read: there is nothing to give to another
		}
		admitted.Node = to
		progress(admitted)
		if e := (admin.DeployEvent{}); json.Unmarshal(answer, &e) == nil { // nodes of earlier releases say nothing
			progress(e)
		}
		return to, nil
	}
	return "", errors.Join(errs...)
}

// offer asks a holder whether it takes a bundle, and whether the bytes are to be sent.
func (d *Deployer) offer(ctx context.Context, to perigee.NodeID, records ...[]byte) (send bool, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, offerTimeout, fmt.Errorf("no response within %v", offerTimeout))
	defer cancel()
	var head bytes.Buffer
	if err := admin.WriteFrames(&head, records...); err != nil {
		return false, err
	}
	answer, err := control.Post(ctx, d.control(to), "/bundles/offer", head.Bytes())
	return string(answer) == offerSend, err
}

// spread copies the bundle to a second holder, so that the death of the first loses nothing. It is
// not an error when none can be had: the replication of the others goes on for ever.
func (d *Deployer) spread(ctx context.Context, fn *perigee.Function, plan placement.Plan, first perigee.NodeID, progress func(admin.DeployEvent), records ...[]byte) {
	for _, id := range d.rep.Nearest(plan.Holders) {
		if id == first || id == d.self {
			continue
		}
		_, err := d.offer(ctx, id, records...)
		if err == nil {
			_, err = d.post(ctx, id, "/bundles/fetch/"+string(first), http.NoBody, records...)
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

// awaitNews waits until this node has heard that the holder is so warm, and then until all have.
func (d *Deployer) awaitNews(ctx context.Context, fn *perigee.Function, holder perigee.NodeID, to perigee.Warmth) {
	control.Await(ctx, d.gossip, newsTime, func() bool {
		p := d.gossip.View().Observed.Nodes[holder]
		return p != nil && p.Revisions[fn.Live.ID] >= to
	})
	control.Pause(ctx, worker.HeadStart)
}

// record writes the records: the moment at which the deploy happens. What was true when it began is
// looked at again, since a bundle may travel for minutes. From here on it does not matter whether
// the client waits.
func (d *Deployer) record(ctx context.Context, fn *perigee.Function, first perigee.NodeID, revision, pointer []byte) (gossip.Ack, error) {
	d.commit.Lock()
	defer d.commit.Unlock()
	if ctx.Err() != nil {
		return gossip.Ack{}, context.Cause(ctx)
	}
	if err := d.checkHeads(fn, pointer); err != nil {
		return gossip.Ack{}, err
	}
	if p := d.gossip.View().Observed.Nodes[first]; p == nil || p.State == perigee.NodeDead || p.State == perigee.NodeLeft {
		return gossip.Ack{}, fmt.Errorf("%s, which has the bundle, is down: try again", first)
	}
	return d.gossip.Submit(context.WithoutCancel(ctx), revision, pointer)
}

// post sends a revision, its pointer, and what follows them, to a peer. It returns what that says, which is short.
func (d *Deployer) post(ctx context.Context, to perigee.NodeID, path string, rest io.Reader, records ...[]byte) ([]byte, error) {
	var head bytes.Buffer
	if err := admin.WriteFrames(&head, records...); err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://perigee"+path, io.MultiReader(&head, rest))
	if err != nil {
		return nil, err
	}
	resp, err := d.control(to).RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return nil, peerError(resp)
	}
	return io.ReadAll(io.LimitReader(resp.Body, control.MaxAnswer))
}

// CheckManifest holds a manifest against all rules, in a cluster with these regions.
func CheckManifest(m *perigee.Manifest, regions *perigee.Regions) error {
	if err := bundle.CheckManifest(m, regions); err != nil {
		return err
	}
	return placement.Check(m.Name, &m.Placement, regions)
}

// checkKeys refuses a manifest with a key that a node which may serve ignores.
func checkKeys(m *perigee.Manifest, v *perigee.View) error {
	key, old := "", []string(nil)
	for _, p := range v.Observed.ByID() {
		if k := bundle.UnknownKey(m, p.Manifests); k != "" && (p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect) {
			key, old = k, append(old, string(p.ID))
		}
	}
	if key == "" {
		return nil
	}
	return bundle.ErrUnknownKey(key, old...)
}
