package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/storage/group"
)

func (t *clusterTarget) resumeRestore(cmd *cobra.Command, c restoreTarget, sources []*restore.Source) error {
	result, err := c.Resume(cmd.Context(), sources)
	c.show.ClearPending()
	if result == nil {
		return err
	}
	restored := []string{}
	var text strings.Builder
	for _, o := range result.Loaded {
		parts := display.Plural(len(o.Bundles), "bundle")
		if group.KeyNamed(o.Function).Cell != 0 {
			parts = "objects"
		} else if o.State {
			parts = "state and " + parts
		}
		if o.State {
			warnIfStale(cmd, o.From.Backup, o.Function)
		}
		restored = append(restored, o.Function)
		fmt.Fprintf(&text, "restored %s on %s: %s\n", o.Function, o.Node, parts)
	}
	if err == nil {
		text.WriteString("nothing is pending\n")
	}
	return errors.Join(err, t.printResult(cmd, map[string][]string{"restored": restored, "pending": result.Pending}, "%s", text.String()))
}

func newStateReset(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "reset FUNCTION",
		Short: "Give up on lost state and start with empty buckets",
		Long: "Use reset when a function's state is lost and is not in any backup: after a restore, after all nodes with a\n" +
			"replica were removed, or when the only copy is missing or damaged. Afterwards, `perigee restore --resume` no\n" +
			"longer loads state for the function. Reset is refused while an intact copy remains. It requires an\n" +
			"operator key.\n\n" + cellArgumentHelp + "\nThe objects in other cells are kept.",
		Example: "  perigee state reset shop",
		RunE: withFunctionClient(t.stateManager, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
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
		}),
	}
}
