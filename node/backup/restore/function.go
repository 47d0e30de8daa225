package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/deploy/opening"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// A function is restored in this order: plan, read, confirm, replace cell 0, replace the further cells, make the code live. The
// nodes keep the data on hold until the last step, so that step alone decides whether the restore takes effect.

// rollbackTimeout limits the undo of a failed restore, which goes on after the operator has interrupted the command.
const rollbackTimeout = time.Minute

// RestoredFunction is the result of Cluster.RestoreFunction.
type RestoredFunction struct {
	Function string               `json:"function"`
	Revision perigee.RevisionID   `json:"revision,omitempty"` // the revision that was made live
	State    *admin.ReplacedState `json:"state,omitempty"`
	Undo     []string             `json:"undo"`              // the commands that undo the restore
	Pending  []string             `json:"pending,omitempty"` // the cells that must be restored in their jurisdiction
}

type functionRestore struct {
	Cluster // its Admin becomes the future primary
	RestoredFunction
	source   *Source
	dataOnly bool
	began    time.Time

	live     *admin.FunctionStatus // live is nil if the function was removed.
	newest   *perigee.Function     // live, or else what is known of the removed function
	saved    *perigee.Revision
	manifest perigee.Manifest   // the saved manifest with the placement that will apply
	promote  perigee.RevisionID // the revision to make live, if the nodes still have it
	code     *Code              // the code to deploy, if they do not

	data     *Replacement                                // data is nil if the function had no state.
	nodes    map[objectid.Jurisdiction]*admin.UserClient // the node that receives the cells of each jurisdiction
	primary  perigee.NodeID                              // the node that receives cell 0
	hasCells bool                                        // in the backup or in the cluster
}

// RestoreFunction returns a function to the code and data of a backup. The result is nil unless the restore has taken effect.
func (c *Cluster) RestoreFunction(ctx context.Context, source *Source, function string, dataOnly bool) (*RestoredFunction, error) {
	f := &functionRestore{
		Cluster:          *c,
		RestoredFunction: RestoredFunction{Function: function},
		source:           source,
		dataOnly:         dataOnly,
		began:            time.Now(),
	}
	defer f.close()
	if err := f.plan(ctx); err != nil {
		return nil, fmt.Errorf("%w; nothing was changed", err)
	}
	if !source.Backup.HasState(function) && !f.changesCode() {
		return nil, fmt.Errorf("nothing to restore: %s had no data on the nodes as of %s, and its live revision stays", function, source.Moment())
	}
	if err := f.readData(ctx); err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	if err := f.checkOpenings(); err != nil {
		return nil, err
	}
	if err := f.Confirm(f.effect()); err != nil {
		return nil, err
	}
	if err := f.restorePauses(ctx); err != nil {
		return nil, err
	}
	for _, step := range []func(context.Context) error{f.replaceData, f.replaceCode} {
		if err := step(ctx); err != nil {
			return nil, f.abandon(ctx, err)
		}
	}
	f.restoreDomains(ctx)
	f.Undo = f.undoCommands()
	var err error
	if f.Revision != "" {
		err = f.AwaitServing(f.Admin, function, f.Revision)
	}
	return &f.RestoredFunction, errors.Join(err, f.errPending())
}

func (f *functionRestore) changesCode() bool { return f.code != nil || f.promote != "" }

// plan decides how the code is restored.
func (f *functionRestore) plan(ctx context.Context) error {
	if _, err := f.Admin.RestoreNeeds(ctx); err != nil { // it refuses any key but an operator's
		return err
	}
	live, _, err := f.Admin.Function(ctx, f.Function)
	if err != nil && !errors.Is(err, admin.ErrNotFound) {
		return err
	}
	f.live, f.saved = live, f.source.Serving(f.source.Backup.Desired().Functions[f.Function])
	f.newest, _ = f.source.Newest(f.Function)
	if live != nil {
		f.newest = live.Function
	}
	f.manifest = f.saved.Manifest
	f.manifest.Placement = *f.newest.Policy()
	switch {
	case slices.Contains(f.source.Backup.Unreached, f.Function):
		return fmt.Errorf("%s lacks the state of %s: use another backup", f.source.Path, f.Function)
	case live == nil && f.dataOnly:
		return fmt.Errorf("%s is not deployed: leave out --data-only", f.Function)
	case f.dataOnly, live != nil && live.Live.OriginalID() == f.saved.OriginalID() && runsAlone(live, live.Live.ID):
		return nil
	case f.Admin.Key == nil:
		return errors.New("restoring code must be signed: add --key, or keep the live revision with --data-only")
	case live != nil && join.OpensAccess(&live.Live.Manifest, &f.manifest):
		return fmt.Errorf("revision %s admits callers that %s now refuses: keep the live revision with --data-only", f.saved.ID, f.Function)
	}
	if err := f.checkSecrets(ctx, &f.manifest); err != nil {
		return err
	}
	lacksAsync := f.keepSynchronous(ctx)
	if err := f.Admin.CheckRestore(ctx, &f.manifest); err != nil {
		return fmt.Errorf("revision %s cannot serve: %w", f.saved.ID, err)
	}

	// Nodes refuse to promote a revision that would hide Durable Objects or instances of a Workflow. They accept its deploy by a
	// restore, which is safe only if that replaces the objects.
	var errLacksClass error
	if live != nil && !f.manifest.Environment.IsPreview() {
		errLacksClass = manifest.CheckKeepsObjects(&live.Live.Manifest, &f.manifest)
	}
	if errLacksClass != nil && !f.source.Backup.HasState(f.Function) {
		return errLacksClass
	}

	if live != nil && errLacksClass == nil && !lacksAsync && storedRevision(live, f.saved.ID) != nil {
		f.promote = f.saved.ID
		return nil
	}
	f.code, err = f.source.ExtractCode(ctx, f.saved)
	return err
}

// keepSynchronous removes asynchronous replication from the manifest of a function that has got cells since, and reports whether
// it has done so. Nodes refuse that combination, and the cells outlive the restore.
func (f *functionRestore) keepSynchronous(ctx context.Context) bool {
	isAsync := func(m *perigee.Manifest) bool { return m.Replication == perigee.ReplicationAsync }
	if !isAsync(&f.manifest) || (f.live != nil && isAsync(&f.live.Live.Manifest)) {
		return false
	}
	if present, err := f.Admin.State(ctx, f.Function); err != nil || len(present.Cells) == 0 { // a later step reports the error
		return false
	}

	f.Warn("%s is restored without replication = %q, because its Durable Objects or tenants are now in several cells", f.Function, perigee.ReplicationAsync)
	f.manifest.Replication = ""
	return true
}

// runsAlone reports whether a revision is live, and neither a split nor a rollout gives requests to another one.
func runsAlone(fn *admin.FunctionStatus, id perigee.RevisionID) bool {
	return fn.Live.ID == id && fn.Split == nil && (fn.Rollout == nil || fn.Rollout.Before == "" || fn.Rollout.Stage == placement.StageAll)
}

// storedRevision returns the ID and the message of a revision, or nil unless a running node has its bundle.
func storedRevision(fn *admin.FunctionStatus, id perigee.RevisionID) *perigee.Revision {
	for _, r := range fn.Revisions {
		if r.ID == id && len(r.Nodes) > 0 {
			return &perigee.Revision{ID: id, Message: r.Message}
		}
	}
	return nil
}

// readData reads the state of the function, and connects to the nodes for it.
func (f *functionRestore) readData(ctx context.Context) (err error) {
	if !f.source.Backup.HasState(f.Function) {
		return nil
	}
	f.Progress("reading the data of %s", f.Function)
	f.nodes = map[objectid.Jurisdiction]*admin.UserClient{}
	if err := f.connectToPrimary(ctx); err != nil {
		return err
	}
	if f.data, err = f.source.Prepare(ctx, f.Function); err != nil {
		return err
	}
	present, err := f.Admin.State(ctx, f.Function)
	if err != nil && !errors.Is(err, admin.ErrNotFound) {
		return err
	}
	f.Pending, f.hasCells = f.data.LeftOut, len(present.Cells)+len(f.source.Backup.Cells(f.Function)) > 0
	for _, name := range f.data.Cells {
		if err := f.connect(ctx, group.KeyNamed(name).Jurisdiction()); err != nil {
			return err
		}
	}
	if f.dataOnly {
		for _, loss := range lossesUnder(&f.live.Live.Manifest, &f.manifest) {
			f.Warn("%s: deploy other settings first, or leave out --data-only", loss)
		}
	}
	return nil
}

func (f *functionRestore) connectToPrimary(ctx context.Context) error {
	id, err := FuturePrimary(ctx, f.Admin, &f.manifest, objectid.Anywhere)
	if err != nil || id == f.primary {
		return err
	}
	client, err := f.Via(ctx, id)
	if err != nil {
		return err
	}
	f.primary, f.Admin, f.nodes[objectid.Anywhere] = id, client, client
	return nil
}

func (f *functionRestore) connect(ctx context.Context, j objectid.Jurisdiction) error {
	if f.nodes[j] != nil {
		return nil
	}
	id, err := FuturePrimary(ctx, f.Admin, &f.manifest, j)
	if err == nil {
		f.nodes[j], err = f.Via(ctx, id)
	}
	return err
}

func (f *functionRestore) checkOpenings() error {
	if !f.changesCode() {
		return nil
	}

	// The record of a removal has only the strict restrictions. Without a later backup, any consent may therefore have
	// been withdrawn before the removal.
	before, kinds := opening.InEffect(f.newest), opening.All
	lastRevisionUnknown := f.newest.Live.ID == "" || len(f.source.Later) == 0
	if f.live == nil && lastRevisionUnknown {
		before = &perigee.Manifest{
			Placement:      before.Placement,
			Private:        before.Private,
			Unpublished:    before.Unpublished,
			PasswordSecret: before.PasswordSecret,
		}
		kinds = opening.Admits
	}

	change := opening.Change{Before: before, After: &f.manifest, Regions: f.source.Backup.Desired().Regions}
	for _, sentence := range change.Opens(kinds) {
		f.Warn("%s", sentence)
	}
	if !f.MayPublish && len(change.Opens(opening.Publishes)) > 0 {
		return fmt.Errorf("nothing was changed: to make %s public, add --allow-access", f.Function)
	}
	return nil
}

func (f *functionRestore) effect() string {
	var effects []string
	if f.data != nil {
		effects = append(effects, fmt.Sprintf("returns all stores and queues of %s to %s", f.Function, f.source.Moment()))
	}
	if len(f.Pending) > 0 {
		effects = append(effects, fmt.Sprintf("makes the objects of %s unavailable until they are restored in their jurisdiction", strings.Join(f.Pending, ", ")))
	}
	if f.changesCode() {
		effects = append(effects, fmt.Sprintf("makes the code of revision %s live", f.saved.ID))
	}
	if f.code != nil && f.manifest.Release != "" {
		effects = append(effects, "runs its release command again")
	}
	return "the restore " + strings.Join(effects, ", and ")
}

// restorePauses keeps a removed function from returning with running triggers. A deployed one keeps its present pauses.
func (f *functionRestore) restorePauses(ctx context.Context) error {
	if f.live != nil {
		return nil
	}
	for _, p := range f.source.Backup.Desired().Functions[f.Function].ActivePauses() {
		if _, err := f.Admin.Pause(ctx, f.Function, p.Kind, p.Target); err != nil {
			return fmt.Errorf("restore the pause of %s: %w", p.Subject(), err)
		}
		f.Warn("%s of %s: paused, as in the backup", p.Subject(), f.Function)
	}
	return nil
}

// replaceData begins with cell 0, which sets all other cells aside at once, so restored and present objects never mix.
func (f *functionRestore) replaceData(ctx context.Context) error {
	if f.data == nil {
		return nil
	}
	revision := f.saved.OriginalID()
	if f.dataOnly {
		revision = group.AnyRevision
	}
	for _, name := range append([]string{f.Function}, f.data.Cells...) {
		f.Progress("restoring the data of %s", name)
		replaced, err := f.sendCell(ctx, name, revision)
		if err != nil {
			return fmt.Errorf("restore the data of %s: %w", name, err)
		}
		f.State = cmp.Or(f.State, &replaced)
	}
	return nil
}

// sendCell sends cell 0 again if the primary has moved since the restore began, as it does to follow its traffic. A node
// that has accepted the data names itself as the primary, so a lost response causes no second attempt.
func (f *functionRestore) sendCell(ctx context.Context, name string, revision perigee.RevisionID) (admin.ReplacedState, error) {
	replaced, err := f.data.Send(ctx, f.nodes[group.KeyNamed(name).Jurisdiction()].Client, name, revision)
	if err == nil || name != f.Function {
		return replaced, err
	}

	previous := f.primary
	if connectErr := f.connectToPrimary(ctx); connectErr != nil && ctx.Err() == nil {
		return replaced, fmt.Errorf("%w; connect to the current primary: %w", err, connectErr)
	}
	if f.primary == previous {
		return replaced, err
	}
	f.Progress("the primary has moved: restoring the data of %s on %s", name, f.primary)
	return f.data.Send(ctx, f.Admin.Client, name, revision)
}

// replaceCode skips the stages of a rollout, in which the newer code would go on serving.
func (f *functionRestore) replaceCode(ctx context.Context) (err error) {
	opt := admin.DeployOptions{If: admin.NoRevision, Placement: admin.PlacementKeep, Rollout: placement.RolloutAll}
	if f.live != nil {
		opt.If = f.live.Live.ID
	}
	var deployed admin.Deployed
	switch {
	case f.promote != "":
		deployed, err = f.Admin.Promote(ctx, f.Function, f.promote, opt)
	case f.code != nil:
		// An override must remain one. As a part of the manifest, it would end with the next deploy.
		m := f.manifest
		m.Placement = f.newest.Live.Manifest.Placement
		if f.live == nil {
			opt.Override = f.newest.Placement
		}
		deployed, err = f.code.Deploy(ctx, f.Admin, &m, opt, func(e admin.DeployEvent) {
			if e.Step == admin.StepOutput {
				f.Output(e.Data)
			} else if f.Uploading != nil {
				f.Uploading(e)
			}
		})
	}
	if err != nil {
		return fmt.Errorf("restore the code of %s: %w", f.Function, err)
	}
	if deployed.Changed {
		f.Revision = deployed.Revision
	}
	return nil
}

// abandon undoes a failed restore if that is safe, and otherwise says how to go on.
func (f *functionRestore) abandon(ctx context.Context, cause error) error {
	if f.State == nil && f.Revision == "" {
		return fmt.Errorf("%w\nunless only the node's response was lost, nothing was changed: run this command again, or check with `perigee status`", cause)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackTimeout)
	defer cancel()
	if f.mayRollBack(ctx) {
		f.Progress("putting the earlier data of %s back", f.Function)
		revision := group.AnyRevision
		if runsAlone(f.live, f.live.Live.ID) { // in case the failed step takes effect after all
			revision = f.live.Live.OriginalID()
		}
		if f.Admin.ReinstateStateFor(ctx, f.Function, revision, f.State.Node, f.State.Copy) == nil {
			return fmt.Errorf("%w\nthe restore was undone, so %s has its earlier code and data", cause, f.Function)
		}
	}
	err := fmt.Errorf("%w\nthe restore may be unfinished, in which case the data of %s is unavailable until you run this command again: see `perigee status`", cause, f.Function)
	if undo := f.undoCommands(); len(undo) > 0 {
		return fmt.Errorf("%w\nto undo it: %s", err, strings.Join(undo, " && "))
	}
	return err
}

// mayRollBack requires that the restored data has never served. It also excludes further cells, whose nodes may still be setting
// their copies aside, so that an undo would miss the most recent ones.
func (f *functionRestore) mayRollBack(ctx context.Context) bool {
	if f.live == nil || f.State == nil || f.State.Copy == "" {
		return false
	}
	now, _, err := f.Admin.Function(ctx, f.Function)
	return err == nil && now.Head == f.live.Head && !f.hasCells
}

func (f *functionRestore) undoCommands() []string {
	commands, hasCopy := []string{}, f.State != nil && f.State.Copy != ""
	if hasCopy {
		commands = append(commands, fmt.Sprintf("perigee state reinstate %s %s/%s", f.Function, f.State.Node, f.State.Copy))
	}
	switch {
	case f.live == nil && f.Revision == "": // only a deployed function can reinstate its state
		return nil
	case f.live == nil:
		commands = append(commands, "perigee rm "+f.Function)
	case hasCopy && f.changesCode():
		commands[0] += " --revision " + string(servingRevision(f.live))
	case f.Revision != "":
		commands = append(commands, fmt.Sprintf("perigee promote %s %s", f.Function, servingRevision(f.live)))
	}
	return commands
}

// servingRevision keeps an undo from forcing a revision into service that has not passed its rollout.
func servingRevision(fn *admin.FunctionStatus) perigee.RevisionID {
	if fn.Rollout != nil && fn.Rollout.Stage != placement.StageAll {
		return cmp.Or(fn.Rollout.Before, fn.Live.ID)
	}
	return fn.Live.ID
}

// errPending names the cells that still lack their data, if there are any.
func (f *functionRestore) errPending() error {
	if len(f.Pending) == 0 {
		return nil
	}
	flags := ""
	if f.source.Offsite != nil { // the same time at another destination
		flags = " --at " + formatTime(cmp.Or(f.source.at, f.began))
	}
	return fmt.Errorf("still pending: %s, whose objects are unavailable: run `perigee restore --resume SOURCE%s` in their jurisdiction, with a backup from there", strings.Join(f.Pending, ", "), flags)
}

func (f *functionRestore) close() {
	if f.code != nil {
		f.code.Close()
	}
	if f.data != nil {
		f.data.Close()
	}
}
