package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/billing/tariff"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

func newBill(t *clusterTarget) *cobra.Command {
	var month, tariffFile, format string
	c := &cobra.Command{
		Use:   "bill --tariff FILE",
		Short: "Calculate a month's costs from a tariff",
		Long: "Bill multiplies the usage of one calendar month (UTC) by the prices in a tariff, using exact\n" +
			"arithmetic. The focus format follows the FinOps Open Cost and Usage Specification 1.2.\n\n" +
			"See docs/operate/bill.md for the tariff format. examples/tariffs contains AWS Lambda's prices for\n" +
			"comparison.",
		Example: "  perigee bill --tariff tariff.toml\n  perigee bill --tariff tariff.toml --month 2026-12 --format focus > december.csv",
		RunE: func(cmd *cobra.Command, _ []string) error {
			from, err := parseMonth(month)
			if err != nil {
				return err
			}

			write := map[string]func(*tariff.Bill, io.Writer) error{
				"": printBill, "csv": (*tariff.Bill).WriteCSV, "focus": (*tariff.Bill).WriteFOCUS,
				"json": func(b *tariff.Bill, w io.Writer) error { return printJSON(w, b) },
			}
			if t.jsonOutput {
				format = cmp.Or(format, "json")
			}
			if write[format] == nil {
				return usageErrorf("--format %q: use csv, json or focus, or leave it out", format)
			}

			if tariffFile == "" {
				return usageErrorf("--tariff is missing: name a file with prices; docs/operate/bill.md shows one")
			}
			text, err := strict.ReadFile(tariffFile)
			if err != nil {
				return fmt.Errorf("read tariff: %w", err)
			}
			if _, err := tariff.ParseTariff(tariffFile, text); err != nil { // fail early, before connecting to the cluster
				return err
			}

			p, err := t.adminClient(cmd.Context())
			if err != nil {
				return err
			}
			regions, err := p.Regions(cmd.Context())
			if err != nil {
				return err
			}
			prices, err := tariff.ParseTariffFor(tariffFile, text, perigee.NewRegions(regions))
			if err != nil {
				return err
			}

			report, err := p.Hours(cmd.Context(), "", from, from.AddDate(0, 1, 0), false)
			if err != nil {
				return err
			}
			rows := make([]usage.Used, len(report.Rows))
			for i := range report.Rows {
				rows[i] = report.Rows[i].Used
			}

			b := tariff.Make(prices, from, rows)
			if err := write[format](b, cmd.OutOrStdout()); err != nil {
				return err
			}
			for _, what := range b.Unpriced {
				fmt.Fprintf(cmd.ErrOrStderr(), "no price: %s is not in the bill; add a price for it to the tariff, or "+
					"a price without regions", what)
			}
			return printMissingUsageNodes(cmd.ErrOrStderr(), report)
		},
	}

	f := c.Flags()
	f.StringVar(&month, "month", "", "`MONTH` to bill, like 2026-12 (default: the current month)")
	f.StringVar(&tariffFile, "tariff", "", "tariff `FILE` with the prices (required)")
	f.StringVar(&format, "format", "", "output `FORMAT`: csv, json or focus (default: a table)")
	return c
}

func parseMonth(s string) (time.Time, error) {
	if s == "" {
		s = time.Now().UTC().Format("2006-01")
	}
	from, err := time.Parse("2006-01", s)
	if err != nil {
		return from, usageErrorf("--month %q: use a year and a month, like 2026-12", s)
	}
	return from, nil
}

func printBill(b *tariff.Bill, w io.Writer) error {
	out := display.NewTable("ACCOUNT", "FUNCTION", "REGION", "RESOURCE", "QUANTITY", "PRICE", b.Currency)
	out.EmptyMessage = "no usage in " + b.From.Format("January 2006")
	for i := range b.Lines {
		l := &b.Lines[i]
		out.AddRow(cmp.Or(l.Account, "-"), l.Function, string(l.Region), l.Of, l.Quantity.Round(3), cmp.Or(l.Tier, l.Price.String()), l.Cost.Round(6))
	}
	if len(b.Lines) > 0 {
		out.AddRow("total", "", "", "", "", "", b.Total.Round(2))
	}
	return out.Write(w)
}

// printMissingUsageNodes lists the nodes that did not report their usage.
func printMissingUsageNodes(w io.Writer, r *admin.UsageReport) error {
	for _, node := range slices.Sorted(maps.Keys(r.Missing)) {
		if _, err := fmt.Fprintf(w, "missing: %s: %s; only the usage that this node had already copied to other nodes is included\n", node, r.Missing[node]); err != nil {
			return err
		}
	}
	return nil
}
