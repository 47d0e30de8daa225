package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newStatePromote(t *clusterTarget) *cobra.Command {
	var at string
	var force, dryRun bool
	c := &cobra.Command{
		Use:   "promote FUNCTION",
		Short: "Force a failover when a function's state cannot elect a primary",
		Long: "State with three replicas fails over automatically. Use promote when two of the three are lost, or when\n" +
			"the primary of state with only a standby is lost. It makes the most recent copy on a running node the\n" +
			"primary, and changes nothing if the replicas have a primary or elect one. It does the same for each cell\n" +
			"of the function's Durable Objects that has lost its majority; --at and --force do not apply to those.\n\n" +
			"Writes that had not reached that copy are lost, so promote first prints how old the copy is; --dry-run stops\n" +
			"there. If a node that has those writes returns, its data is set aside: find it with `perigee state ls`, and\n" +
			"read it with `perigee state export --id` or go back to it with `perigee state reinstate`.\n\n" +
			"If the only copy is damaged, --at PRIMARY --force keeps the data that is still readable.\n\n" + cellArgumentHelp,
		Example: "  perigee state promote shop --dry-run\n  perigee state promote shop\n  perigee state promote shop --at fra-1 --force",
		RunE: withFunctionClient(t.stateManager, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			before, err := p.State(cmd.Context(), args[0])
			if err != nil {
				return err
			}

			lost := cellsWithoutMajority(before, args[0])
			// A working primary must not stand in the way of its cells.
			if r := before.Primaries[args[0]].Replication; len(lost) > 0 && r != nil && at == "" && !force {
				at = string(r.Primary)
			}

			plan, err := p.PlanFailOver(cmd.Context(), args[0], perigee.NodeID(at), force)
			if err != nil {
				return err
			}
			cells, errCells := promoteCells(cmd.Context(), lost, p.PlanFailOver)
			switch {
			case dryRun:
				return errors.Join(errCells, t.printResult(cmd, promotionReport{Promotion: plan, Cells: cells},
					"%s\n", cells.format(args[0], plan, formatPlannedPromotion)))
			case len(cells) > 0:
				fmt.Fprintln(cmd.ErrOrStderr(), cells.format(args[0], plan, formatPlannedPromotion))
			case plan.Outcome == admin.PromotionDone:
				fmt.Fprintln(cmd.ErrOrStderr(), formatCopyAge(plan))
			}

			if plan.Outcome != admin.PromotionUnnecessary || len(cells) > 0 {
				if err := confirmOutage(cmd, fmt.Sprintf("%s loses the writes that are missing or unreadable in the promoted copy", args[0])); err != nil {
					return err
				}
			}

			result, err := p.FailOverState(cmd.Context(), args[0], perigee.NodeID(at), force)
			if err != nil {
				return err
			}
			cells, err = promoteCells(cmd.Context(), cells.names(), p.FailOverState)
			errCells = errors.Join(errCells, err)

			var s admin.State
			if t.jsonOutput {
				if s, err = p.State(cmd.Context(), args[0]); err != nil {
					return err
				}
			}
			err = t.printResult(cmd, promotionReport{result, new(s.Groups()[args[0]]), cells}, "%s\n", cells.format(args[0], result, formatPromotion))
			if err == nil && result.Outcome != admin.PromotionUnnecessary {
				t.reportReplication(cmd, p, args[0], "", settleTimeout)
			}
			return errors.Join(err, errCells)
		}),
	}

	c.Flags().StringVar(&at, "at", "", "`NODE` whose copy to promote (default: the most recent copy on a running node)")
	c.Flags().BoolVar(&force, "force", false, "promote even if the primary is up, or the copy is incomplete or damaged")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "show which copy would be promoted and how old it is, and change nothing")
	return c
}

type promotionReport struct {
	admin.Promotion
	Primary *admin.StatePrimary `json:"home,omitempty"` // nil in a dry run
	Cells   cellPromotions      `json:"cells,omitempty"`
}

const cellArgumentHelp = "In place of FUNCTION, you can name one cell of its Durable Objects, such as chat@3."

const missingWritesNote = "writes that only the lost nodes had are missing, and are set aside if those nodes return"

func formatPromotion(function string, p admin.Promotion) string {
	switch p.Outcome {
	case admin.PromotionUnnecessary:
		return fmt.Sprintf("nothing was promoted: the state of %s has a working primary, %s", function, p.Primary)
	case admin.PromotionSalvaged:
		return strings.TrimSpace(fmt.Sprintf("salvaged the damaged state of %s on %s: unreadable data and writes were dropped\n%s", function, p.Primary, p.Lost))
	case admin.PromotionDone:
		return fmt.Sprintf("the state of %s has failed over to %s\n%s", function, p.Primary, missingWritesNote)
	}
	return fmt.Sprintf("the state of %s has failed over\n%s", function, missingWritesNote)
}

func formatPlannedPromotion(function string, p admin.Promotion) string {
	switch p.Outcome {
	case admin.PromotionUnnecessary:
		return fmt.Sprintf("nothing would be promoted: the state of %s has a working primary, %s", function, p.Primary)
	case admin.PromotionSalvaged:
		return fmt.Sprintf("would salvage the damaged state of %s on %s, and drop what is unreadable", function, p.Primary)
	}
	return fmt.Sprintf("the state of %s would fail over to %s\n%s", function, p.Primary, formatCopyAge(p))
}

func formatCopyAge(p admin.Promotion) string {
	if p.Confirmed.IsZero() {
		return fmt.Sprintf("the copy on %s has not been confirmed by a primary since that node started, so it may lack any number of writes", p.Primary)
	}
	return fmt.Sprintf("the copy on %s was last known to be up to date %s ago, at %s; it may lack any later write",
		p.Primary, display.Age(p.Confirmed), p.Confirmed.UTC().Format(time.RFC3339))
}
