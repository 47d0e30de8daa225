package main

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newEraseLogs(t *clusterTarget) *cobra.Command {
	var search admin.Search
	c := &cobra.Command{
		Use:   "erase-logs [FUNCTION]",
		Short: "Erase the logs and requests of a host or a function",
		Long: "Erase-logs erases the log lines and requests that match, on all nodes. Without a function, it covers all\n" +
			"that your key may deploy. It fails if a node does not answer, so run it again when that node is back.",
		Example: "  perigee erase-logs --host acme.example.com\n  perigee erase-logs shop --text acme",
		RunE: func(cmd *cobra.Command, args []string) error {
			function := ""
			if len(args) == 1 {
				function = args[0]
			}
			if function == "" && search.Host == "" {
				return usageErrorf("specify what to erase: a function, or --host")
			}
			return eraseLogs(cmd, t, function, search)
		},
	}
	c.Flags().StringVar(&search.Host, "host", "", "erase only the records of this `HOST`")
	c.Flags().StringVar(&search.Text, "text", "", "erase only the records with this `TEXT`, in any letter case")
	return c
}

func eraseLogs(cmd *cobra.Command, t *clusterTarget, function string, search admin.Search) error {
	p, err := t.adminClient(cmd.Context())
	if err != nil {
		return err
	}
	warning := fmt.Sprintf("this erases the logs and requests of %s for %s", cmp.Or(function, "all your functions"), cmp.Or(search.Host, "all hosts"))
	if search.Text != "" {
		warning += fmt.Sprintf(" that contain %q", search.Text)
	}
	if err := confirmOutage(cmd, warning); err != nil {
		return err
	}
	results, err := p.EraseLogs(cmd.Context(), function, search)
	if err != nil {
		return err
	}

	var records, failed int
	for _, r := range results {
		records += r.Records
		if r.Error != "" {
			failed++
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: not erased: %s\n", r.Node, r.Error)
		}
	}
	if err := t.printResult(cmd, results, "erased %s\n", display.Plural(records, "saved record")); err != nil || failed == 0 {
		return err
	}
	return fmt.Errorf("%s may still have such records: run this command again when all nodes are up and upgraded", display.Plural(failed, "node"))
}
