package main

import (
	"cmp"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newBudget(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "budget",
		Short: "Show monthly budgets and current spending",
		Long: "Budget lists this month's function and account budgets, with the spending of all nodes so far.\n" +
			"Declare budgets in the manifest, as described in docs/operate/bill.md.",
		Example: "  perigee budget",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			states, err := p.Budgets(cmd.Context())
			if err != nil {
				return err
			}
			out := display.NewTable("BUDGET", "MONTH", "AMOUNT", "SPENT", "%", "WHEN EXCEEDED")
			out.EmptyMessage = "no budgets are visible to this key"
			for _, s := range states {
				amount := s.Terms.Amount.Float()
				out.AddRow(s.Budget, s.Month, string(s.Terms.Amount), strconv.FormatFloat(s.Spent, 'f', 6, 64),
					strconv.FormatFloat(100*s.Spent/amount, 'f', 1, 64), cmp.Or(s.Terms.Then, perigee.BudgetStop))
			}
			return t.printTable(cmd, states, out)
		}),
	}
}
