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
	"github.com/perigee-edge/perigee/node/admin"
)

// resumeRestore loads missing code and state into a running cluster. It fails if anything is still pending afterwards.
func (t *clusterTarget) resumeRestore(cmd *cobra.Command, p *admin.Person, files []*restore.Source) error {
	ctx := cmd.Context()
	needs, err := p.RestoreNeeds(ctx)
	if err != nil {
		return err
	}
	dial := func(ctx context.Context, id perigee.NodeID) (*admin.Client, func(), error) {
		via, hangUp, err := p.Via(ctx, id)
		if err != nil {
			return nil, nil, err
		}
		return via.Client, hangUp, nil
	}
	var errs []error
	var loaded []string // functions whose live revision was loaded
	var text strings.Builder
	progress, restored, pending := restore.Progress{}, []string{}, []string{}
	for _, f := range files {
		sent, err := f.Send(ctx, f.AvailableData(progress.Remaining(needs)), dial)
		progress.Add(sent)
		for _, o := range sent {
			parts := display.Plural(len(o.Bundles), "bundle")
			if o.State {
				parts = "state and " + parts
				warnIfStale(cmd, f.Backup, o.Function)
			}
			restored = append(restored, o.Function)
			if slices.Contains(o.Pending, "code") {
				loaded = append(loaded, o.Function)
			}
			fmt.Fprintf(&text, "restored %s on %s: %s\n", o.Function, o.Node, parts)
		}
		if err != nil { // do not fall back to an older backup
			errs = append(errs, err)
			break
		}
	}
	failed := len(errs) > 0
	for _, n := range progress.Remaining(needs) {
		if len(n.Pending) == 0 {
			continue
		}
		next := "use a backup that was taken on a node inside its residency, or a destination there"
		if n.Node == "" {
			next = "join a node that its placement allows, then run this command again"
		} else if failed {
			next = "run this command again"
		}
		pending = append(pending, n.Function)
		errs = append(errs, fmt.Errorf("still pending: %s of %s: %s", strings.Join(n.Pending, " and "), n.Function, next))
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
	if len(errs) == 0 {
		text.WriteString("nothing is pending\n")
	}
	return errors.Join(append(errs, t.printResult(cmd, map[string][]string{"restored": restored, "pending": pending}, "%s", text.String()))...)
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
