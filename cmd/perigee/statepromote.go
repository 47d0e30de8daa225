package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func newStatePromote(t *clusterTarget) *cobra.Command {
	var at string
	var force bool
	c := &cobra.Command{
		Use: "promote FUNCTION", Short: "Force a failover when a function's state cannot elect a primary", Args: exactArgs("FUNCTION"),
		Long: "State with three replicas fails over automatically. Use promote when two of the three are lost, or when\n" +
			"the primary of state with only a standby is lost. It makes the most recent copy on a running node the\n" +
			"primary, and changes nothing if the replicas have a primary or elect one.\n\n" +
			"Writes that had not reached that copy are lost. If a node that has them returns, its data is set aside:\n" +
			"find it with `perigee state ls` and read it with `perigee state export --id`.\n\n" +
			"If the only copy is damaged, --at PRIMARY --force keeps the keys that are still readable.",
		Example: "  perigee state promote shop\n  perigee state promote shop --at fra-1 --force",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.stateManager(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			result, err := p.FailOverState(cmd.Context(), args[0], perigee.NodeID(at), force)
			if err != nil {
				return err
			}
			var s admin.State
			if t.jsonOutput {
				if s, err = p.State(cmd.Context(), args[0]); err != nil {
					return err
				}
			}
			err = t.printResult(cmd, struct {
				admin.Promotion
				Home admin.StateHome `json:"home"`
			}{result, s.Homes[args[0]]}, "%s\n", formatPromotion(args[0], result))
			if err == nil && result.Outcome != admin.PromotionUnnecessary {
				t.reportReplication(cmd, p, args[0], "", settleTimeout)
			}
			return err
		},
	}
	c.Flags().StringVar(&at, "at", "", "`NODE` whose copy to promote (default: the most recent copy on a running node)")
	c.Flags().BoolVar(&force, "force", false, "promote even if the primary is up, or the copy is incomplete or damaged")
	return c
}

const missingWritesNote = "writes that only the lost nodes had are missing, and are set aside if those nodes return"

func formatPromotion(function string, p admin.Promotion) string {
	switch p.Outcome {
	case admin.PromotionUnnecessary:
		return fmt.Sprintf("nothing was promoted: the state of %s has a working primary, %s", function, p.Primary)
	case admin.PromotionSalvaged:
		return fmt.Sprintf("salvaged the damaged state of %s on %s: unreadable keys were dropped, and that node's log has their number", function, p.Primary)
	case admin.PromotionDone:
		return fmt.Sprintf("the state of %s has failed over to %s\n%s", function, p.Primary, missingWritesNote)
	}
	return fmt.Sprintf("the state of %s has failed over\n%s", function, missingWritesNote)
}
