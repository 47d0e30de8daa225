package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cli/remote"
	"github.com/perigee-edge/perigee/internal/ops/restore"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
)

// sourceOfFunction returns the newest source that may hold --function. If that one is incomplete, an older one must not
// silently take its place.
func (r *restoreCommand) sourceOfFunction(sources []*restore.Source) (*restore.Source, error) {
	err := fmt.Errorf("%s has no function %s as of %s: choose a time at which it was deployed", sources[0].Path, r.function, r.moment(sources[0]))
	for _, s := range sources {
		fn := s.Backup.Desired().Functions[r.function]
		if fn == nil {
			continue
		}
		if s.Backup.MayHold(fn) || s.Backup.HasState(fn.Name) {
			return s, s.CheckMachine(fn.Name)
		}
		err = fmt.Errorf("the hard rules of %s keep it out of %s: use a backup from a place that they allow", fn.Name, s.Path)
	}
	return nil, err
}

// checkCoverage refuses a time that a continuous backup has not reached. Without --at, it only warns.
func (r *restoreCommand) checkCoverage(cmd *cobra.Command, p *admin.Person, source *restore.Source) error {
	if source.Offsite == nil || !source.Backup.Disabled.IsZero() { // the latter has its own warning
		return nil
	}
	status, err := p.BackupStatus(cmd.Context())
	if err != nil {
		return err
	}
	err = source.CheckCoverage(cmd.Context(), r.function, r.store == "", status)
	if err != nil && r.at == "" {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", err)
		return nil
	}
	return err
}

// functionRestore returns one function to a backup. Its exported fields are the result.
type functionRestore struct {
	Function string               `json:"function"`
	Revision perigee.RevisionID   `json:"revision,omitempty"` // the revision that was made live
	State    *admin.ReplacedState `json:"state,omitempty"`
	Undo     []string             `json:"undo"`              // the commands that undo the restore
	Pending  []string             `json:"pending,omitempty"` // the cells that must be restored in their jurisdiction

	live     *admin.FunctionStatus // live is nil if the function was removed.
	saved    *perigee.Revision
	manifest perigee.Manifest   // the saved manifest with the placement that will apply
	promote  perigee.RevisionID // the revision to make live, if the nodes still have it
	code     *restore.Code      // the code to deploy, if they do not
}

// restoreFunction replaces the data before the code, so that a removed function never serves without its data.
func (r *restoreCommand) restoreFunction(cmd *cobra.Command, p *admin.Person, source *restore.Source) error {
	ctx, show := cmd.Context(), display.NewProgress(cmd.ErrOrStderr())
	defer show.ClearPending()
	f, err := r.planFunction(ctx, p, source)
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if f.code != nil {
		defer f.code.Close()
	}
	hasState := source.Backup.HasState(r.function)
	if !hasState && f.code == nil && f.promote == "" {
		return fmt.Errorf("nothing to restore: %s had no data on the nodes as of %s, and its live revision stays", r.function, r.moment(source))
	}
	noteExternalStores(cmd, source.Backup, r.function)
	var data *stateRestore
	if hasState {
		show.ShowPending("reading the data of %s", r.function)
		if data, err = r.prepareState(ctx, p, source, &f.manifest); err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		defer data.Close()
		show.ClearPending()
		p, f.Pending = data.primary(), data.LeftOut
	}
	if err := confirmOutage(cmd, f.warning(hasState, r.moment(source))); err != nil {
		return err
	}
	if hasState {
		if err := f.restoreState(ctx, data, show); err != nil {
			return err
		}
	}
	if err = f.restoreCode(cmd, p); err != nil {
		err = fmt.Errorf("restore the code of %s: %w", r.function, err)
	}
	err = errors.Join(err, r.target.printResult(cmd, f, "%s", f.summary(r.moment(source))))
	if !hasState {
		return err
	}
	if err == nil {
		r.target.reportReplication(cmd, p, r.function, "", settleTimeout)
	}
	return errors.Join(err, data.errLeftOut())
}

func (f *functionRestore) restoreState(ctx context.Context, data *stateRestore, show *display.Progress) error {
	show.ShowPending("restoring the data of %s", f.Function)
	replaced, err := data.Send(ctx, data.primary().Client, f.Function)
	if err != nil {
		return err
	}
	f.State = &replaced
	if replaced.Copy != "" {
		f.Undo = append(f.Undo, fmt.Sprintf("perigee state reinstate %s %s/%s", f.Function, replaced.Node, replaced.Copy))
	}
	err = data.sendCells(ctx, show)
	if err != nil && len(f.Undo) > 0 {
		return fmt.Errorf("%w\nto undo it: %s", err, f.Undo[0])
	}
	return err
}

// planFunction makes the checks that can precede the first change.
func (r *restoreCommand) planFunction(ctx context.Context, p *admin.Person, source *restore.Source) (*functionRestore, error) {
	if _, err := p.RestoreNeeds(ctx); err != nil { // it refuses any key but an operator's
		return nil, err
	}
	live, _, err := p.Function(ctx, r.function)
	if err != nil && !errors.Is(err, admin.ErrNotFound) {
		return nil, err
	}
	f := &functionRestore{Function: r.function, Undo: []string{}, live: live, saved: source.Serving(source.Backup.Desired().Functions[r.function])}
	rules, _ := source.Rules(r.function)
	f.manifest = f.saved.Manifest
	f.manifest.Placement = *rules
	switch {
	case slices.Contains(source.Backup.Unreached, r.function):
		return nil, fmt.Errorf("%s lacks the state of %s: use another backup", source.Path, r.function)
	case live == nil && r.dataOnly:
		return nil, fmt.Errorf("%s is not deployed: leave out --data-only", r.function)
	case r.dataOnly, live != nil && live.Live.ID == f.saved.ID:
		return f, nil
	case p.Key == nil:
		return nil, errors.New("restoring code must be signed: add --key, or keep the live revision with --data-only")
	case live != nil && join.OpensAccess(&live.Live.Manifest, &f.manifest):
		return nil, fmt.Errorf("revision %s admits callers that %s now refuses: keep the live revision with --data-only", f.saved.ID, r.function)
	}
	missing, err := remote.MissingSecrets(ctx, p, &f.manifest)
	if err != nil {
		return nil, err
	}
	if len(missing) > 0 {
		return nil, fmt.Errorf("secret %s has no value: set it with `perigee secret set %s %s`", strings.Join(missing, ", "), r.function, missing[0])
	}
	if live != nil && slices.ContainsFunc(live.Revisions, func(s admin.RevisionStatus) bool { return s.ID == f.saved.ID && len(s.Nodes) > 0 }) {
		f.promote = f.saved.ID
		return f, nil
	}
	f.code, err = source.ExtractCode(ctx, f.saved)
	return f, err
}

func (f *functionRestore) warning(hasState bool, moment string) string {
	var effects []string
	if hasState {
		effects = append(effects, fmt.Sprintf("returns all stores and queues of %s to %s", f.Function, moment))
	}
	if len(f.Pending) > 0 {
		effects = append(effects, fmt.Sprintf("makes the objects of %s unavailable until they are restored in their jurisdiction", display.List(f.Pending)))
	}
	if f.code != nil || f.promote != "" {
		effects = append(effects, fmt.Sprintf("makes the code of revision %s live", f.saved.ID))
	}
	if f.code != nil && f.manifest.Release != "" {
		effects = append(effects, "runs its release command again")
	}
	return "the restore " + strings.Join(effects, ", and ")
}

// restoreCode skips the stages of a rollout, in which the newer code would go on using the older data.
func (f *functionRestore) restoreCode(cmd *cobra.Command, p *admin.Person) (err error) {
	opt, undo := admin.DeployOptions{If: admin.NoRevision, Rollout: placement.RolloutAll}, "perigee rm "+f.Function
	if f.live != nil {
		opt.If, opt.Placement = f.live.Live.ID, admin.PlacementKeep
		undo = fmt.Sprintf("perigee promote %s %s", f.Function, f.live.Live.ID)
	}
	var deployed admin.Deployed
	switch {
	case f.promote != "":
		deployed, err = p.Promote(cmd.Context(), f.Function, f.promote, opt)
	case f.code != nil:
		show := display.NewProgress(cmd.ErrOrStderr())
		deployed, err = f.code.Deploy(cmd.Context(), p, &f.manifest, opt, func(e admin.DeployEvent) {
			if e.Step == admin.StepOutput {
				show.PrintOutput(e.Data)
			}
		})
	}
	if err != nil || !deployed.Changed {
		return err
	}
	f.Revision, f.Undo = deployed.Revision, append(f.Undo, undo)
	return awaitServing(cmd, p, f.Function, f.Revision, time.Minute)
}

func (f *functionRestore) summary(moment string) (text string) {
	if f.State != nil {
		text += fmt.Sprintf("restored the data of %s to %s\n", f.Function, moment)
	}
	if f.Revision != "" {
		text += fmt.Sprintf("restored the code of %s as revision %s\n", f.Function, f.Revision)
	}
	if len(f.Undo) > 0 {
		text += "to undo it: " + strings.Join(f.Undo, " && ") + "\n"
	}
	if f.State != nil && f.State.Copy != "" {
		text += "`perigee status` lists the replaced data until you delete it with `perigee state discard`\n"
	}
	return text
}

// noteExternalStores names the stores that no backup has, of one function or of all.
func noteExternalStores(cmd *cobra.Command, b *join.Backup, function string) {
	for _, fn := range b.Desired().ByName() {
		if cmp.Or(function, fn.Name) != fn.Name {
			continue
		}
		var names []string
		for name, s := range fn.Live.Manifest.Blobs {
			if s.Store != "" {
				names = append(names, fmt.Sprintf("blob store %s (%s)", name, s.Store))
			}
		}
		for name, s := range fn.Live.Manifest.State {
			if s.Store != "" {
				names = append(names, fmt.Sprintf("bucket %s (%s)", name, s.Store))
			}
		}
		if len(names) > 0 {
			slices.Sort(names)
			fmt.Fprintf(cmd.ErrOrStderr(), "note: the backup lacks the data that %s keeps outside the nodes: %s\n", fn.Name, strings.Join(names, ", "))
		}
	}
}
