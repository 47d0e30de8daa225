package main

import (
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
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectid"
	"github.com/perigee-edge/perigee/node/admin"
)

// resumeRestore loads missing code and state into a running cluster. It fails if anything is still pending afterwards.
func (t *clusterTarget) resumeRestore(cmd *cobra.Command, p *admin.Person, files []*restore.Source) error {
	ctx := cmd.Context()
	needs, err := p.RestoreNeeds(ctx)
	if err != nil {
		return err
	}
	progress, restored, pending := restore.Progress{}, []string{}, []string{}
	sent, err := sendNeeded(cmd, p, files, needs, progress)
	if cells, errCells := needsOfCells(ctx, p, files, sent); len(cells) > 0 || errCells != nil {
		more, errMore := sendNeeded(cmd, p, files, cells, progress)
		needs, sent, err = append(needs, cells...), append(sent, more...), errors.Join(err, errCells, errMore)
	}
	var errs []error
	if err != nil {
		errs = append(errs, err)
	}
	var loaded []string // functions whose live revision was loaded
	var text strings.Builder
	for _, o := range sent {
		parts := display.Plural(len(o.Bundles), "bundle")
		if group.KeyNamed(o.Function).Cell != 0 {
			parts = "objects"
		} else if o.State {
			parts = "state and " + parts
		}
		restored = append(restored, o.Function)
		if slices.Contains(o.Pending, "code") {
			loaded = append(loaded, o.Function)
		}
		fmt.Fprintf(&text, "restored %s on %s: %s\n", o.Function, o.Node, parts)
	}
	failed := len(errs) > 0
	for _, n := range progress.Remaining(needs) {
		if len(n.Pending) == 0 {
			continue
		}
		pending = append(pending, n.Function)
		errs = append(errs, fmt.Errorf("still pending: %s of %s: %s", strings.Join(n.Pending, " and "), n.Function, nextResumeStep(n, failed)))
	}
	if earlier := files[0].EarlierFingerprint(); earlier != "" && len(pending) > 0 && !failed {
		errs = append(errs, fmt.Errorf("only the backup since the last restore of the cluster was read: for the one from before, use --fingerprint %s", earlier))
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(loaded))) {
		if slices.Contains(pending, name) {
			continue
		}
		if err := awaitRestored(cmd, p, name); err != nil {
			errs = append(errs, fmt.Errorf("%s is restored, but: %w", name, err))
		}
	}
	warnOfUnknownCells(cmd, p, files, append(pending, restored...))
	if len(errs) == 0 {
		text.WriteString("nothing is pending\n")
	}
	return errors.Join(append(errs, t.printResult(cmd, map[string][]string{"restored": restored, "pending": pending}, "%s", text.String()))...)
}

// sendNeeded loads data from the first file that has it.
func sendNeeded(cmd *cobra.Command, p *admin.Person, files []*restore.Source, needs []admin.RestoreNeed, progress restore.Progress) (all []admin.RestoreNeed, err error) {
	dial := func(ctx context.Context, id perigee.NodeID) (*admin.Client, func(), error) {
		via, hangUp, err := p.Via(ctx, id)
		if err != nil {
			return nil, nil, err
		}
		return via.Client, hangUp, nil
	}
	for _, f := range files {
		sent, err := f.Send(cmd.Context(), f.AvailableData(progress.Remaining(needs)), dial)
		progress.Add(sent)
		all = append(all, sent...)
		for _, o := range sent {
			if o.State {
				warnIfStale(cmd, f.Backup, o.Function)
			}
		}
		if err != nil { // do not fall back to an older backup
			return all, err
		}
	}
	return all, nil
}

// needsOfCells returns the further cells of the functions whose state was just sent. It asks the nodes that have received that
// state, because the others may not know the cells yet.
func needsOfCells(ctx context.Context, p *admin.Person, files []*restore.Source, sent []admin.RestoreNeed) (cells []admin.RestoreNeed, err error) {
	for _, o := range sent {
		hasCells := func(f *restore.Source) bool { return len(f.Backup.Cells(o.Function)) > 0 }
		if !o.State || o.Lost || !slices.ContainsFunc(files, hasCells) { // the cells of lost state were known before
			continue
		}
		via, hangUp, err := p.Via(ctx, o.Node)
		if err != nil {
			return cells, err
		}
		needs, err := via.RestoreNeeds(ctx)
		hangUp()
		if err != nil {
			return cells, err
		}
		for _, n := range needs {
			if key := group.KeyNamed(n.Function); key.Function == o.Function && key.Cell != 0 {
				cells = append(cells, n)
			}
		}
	}
	return cells, nil
}

func nextResumeStep(n admin.RestoreNeed, failed bool) string {
	key := group.KeyNamed(n.Function)
	switch j := key.Jurisdiction(); {
	case n.Node == "" && j != objectid.Anywhere:
		return fmt.Sprintf("join a node in the jurisdiction %q, then run this command again", j)
	case n.Node == "":
		return "join a node that its placement allows, then run this command again"
	case j != objectid.Anywhere:
		return fmt.Sprintf("run this command in the jurisdiction %q, with a backup from there", j)
	case failed:
		return "run this command again"
	case key.Cell != 0:
		return fmt.Sprintf("use another backup, or give up its objects with `perigee state reset %s`", key)
	}
	return "use a backup that was taken on a node inside its residency, or a destination there"
}

// awaitRestored returns an error unless a function whose code was loaded serves, by the same rules as after a rollback.
func awaitRestored(cmd *cobra.Command, p *admin.Person, name string) error {
	s, _, err := p.Function(cmd.Context(), name)
	if err != nil {
		return err
	}
	if missing, err := remote.MissingSecrets(cmd.Context(), p, &s.Live.Manifest); err != nil {
		return err
	} else if len(missing) > 0 {
		return fmt.Errorf("secret %s has no value: set it with `perigee secret set %s %s`", strings.Join(missing, ", "), name, missing[0])
	}
	return awaitServing(cmd, p, name, s.Live.ID, time.Minute)
}

func newStateReset(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use: "reset FUNCTION", Short: "Give up on lost state and start with empty buckets", Args: exactArgs("FUNCTION"),
		Long: "Use reset when a function's state is lost and is not in any backup: after a restore, after all nodes with a\n" +
			"replica were removed, or when the only copy is missing or damaged. Afterwards, `perigee restore --resume` no\n" +
			"longer loads state for the function. Reset is refused while an intact copy remains. It requires an\n" +
			"operator key.\n\n" + cellArgumentHelp + "\nThe objects in other cells are kept.",
		Example: "  perigee state reset shop",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.stateManager(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			needs, err := p.RestoreNeeds(cmd.Context())
			if err != nil {
				return err
			}
			isCell := namesCell(args[0])
			for _, need := range needs { // only the primary can replace its own missing or damaged copy, and a cell may have a jurisdiction
				if need.Function == args[0] && (need.Lost || isCell) && need.Node != "" && p.Key != nil {
					if p, err = t.via(cmd.Context(), p, need.Node); err != nil {
						return err
					}
				}
			}
			if err := confirmOutage(cmd, fmt.Sprintf("the reset gives up all stored data of %s, and `perigee restore --resume` will no longer load it", args[0])); err != nil {
				return err
			}
			if err := restore.ResetState(cmd.Context(), p.Client, args[0]); err != nil {
				return err
			}
			if isCell {
				return t.printResult(cmd, struct{}{}, "the cell %s is now empty\n", args[0])
			}
			return t.printResult(cmd, struct{}{}, "%s now has empty buckets\n", args[0])
		},
	}
}
