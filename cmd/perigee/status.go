package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

// The text output is abbreviated, so that a large outage fits on a screen. The JSON output is complete.
const (
	maxProblemsPerKind     = 8
	maxFunctionsPerProblem = 10
)

func newStatus(t *clusterTarget) *cobra.Command {
	var check, verbose bool
	c := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster's health",
		Long: "Status starts with a verdict: healthy, degraded or critical. It then lists each problem with its\n" +
			"severity, the affected functions and a command to run next. Entries marked \"info\" do not affect the\n" +
			"verdict. The connected node asks all running nodes for their problems and error rates. Only production\n" +
			"functions make the verdict critical, and a key with a scope sees only the problems of its functions.\n\n" +
			"If the nodes have public addresses, status also looks up the functions' hosts from this machine, and prints\n" +
			"the DNS records for those that do not point at the cluster.\n\n" +
			"The \"metadata\" line is a digest of the cluster's configuration, with the number of nodes that agree on\n" +
			"it. All nodes normally agree within a second of a change.",
		Example: "  perigee status\n" +
			"  perigee status --check    # for monitors and scripts\n" +
			"  perigee status --json | jq '.problems[] | {kind, subject}'",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			s, err := p.ClusterStatus(cmd.Context())
			if err != nil {
				return err
			}

			if !isDrill(s.Problems) { // its hosts must keep pointing at production
				s.Health = withProblems(s.Health, checkDNSRecords(cmd.Context(), p, s.Domain))
			}
			t.completeAdvice(s.Problems)

			if !t.jsonOutput {
				printHealth(cmd.OutOrStdout(), s.Health, verbose)
			}
			if err := t.printTable(cmd, s, statusTable(s)); err != nil {
				return err
			}
			if check && s.Verdict != admin.VerdictHealthy {
				return errAlreadyPrinted
			}
			return nil
		}),
	}

	c.Flags().BoolVar(&check, "check", false, "exit with status 1 unless the verdict is healthy")
	c.Flags().BoolVarP(&verbose, "verbose", "v", false, "also print the remedies of hints, with their costs")
	return c
}

// completeAdvice completes the commands of problems, because scripts run them from the JSON output too.
func (t *clusterTarget) completeAdvice(problems []admin.Problem) {
	for i, p := range problems {
		problems[i].Command, problems[i].Message = t.complete(p.Command), t.complete(p.Message)
	}
}

func isDrill(problems []admin.Problem) bool {
	return slices.ContainsFunc(problems, func(p admin.Problem) bool { return p.Kind == admin.ProblemDrill })
}

// printHealth prints the verdict and the problems, each followed by an empty line.
func printHealth(w io.Writer, h admin.Health, verbose bool) {
	fmt.Fprintf(w, "%s: %s\n\n", h.Verdict, h.Summary)
	count := map[admin.ProblemKind]int{}
	for _, p := range h.Problems {
		count[p.Kind]++
	}
	printed := map[admin.ProblemKind]int{}
	for _, p := range h.Problems {
		printed[p.Kind]++
		if printed[p.Kind] > maxProblemsPerKind {
			continue
		}

		if summary, details := display.FoldProblem(p); len(details) > 0 && !verbose {
			p.Message, p.Command = summary, "perigee status --verbose"
		}
		fmt.Fprintf(w, "%-9s %s\n", p.Severity, strings.ReplaceAll(p.Message, "\n", "\n          "))
		if more := len(p.Functions) - maxFunctionsPerProblem; more > 0 {
			fmt.Fprintf(w, "%9s affects: %s and %d more\n", "", strings.Join(p.Functions[:maxFunctionsPerProblem], ", "), more)
		} else if len(p.Functions) > 0 {
			fmt.Fprintf(w, "%9s affects: %s\n", "", strings.Join(p.Functions, ", "))
		}
		if p.Command != "" {
			fmt.Fprintf(w, "%9s next: %s\n", "", p.Command)
		}
		if more := count[p.Kind] - maxProblemsPerKind; more > 0 && printed[p.Kind] == maxProblemsPerKind {
			fmt.Fprintf(w, "\n%-9s and %d more of the kind %s: `perigee status --json` lists them\n", p.Severity, more, p.Kind)
		}
		fmt.Fprintln(w)
	}
}

// statusTable describes the connected node and the size of its cluster.
func statusTable(s admin.Status) *display.Table {
	ready := "ready"
	if !s.Ready {
		ready = "not ready: " + s.Why
	}
	out := display.NewTable("node", fmt.Sprintf("%s in %s, %s", s.Node, s.Region, ready))
	cluster := string(s.Cluster)
	if s.Epoch > 1 {
		cluster += fmt.Sprintf(", epoch %d: restored from a backup", s.Epoch)
	}
	out.AddRow("cluster", cluster)
	out.AddRow("domain", s.Domain)
	out.AddRow("nodes", fmt.Sprintf("%d alive of %d, %s", s.Alive, s.Nodes, display.Plural(s.Signers, "signer")))
	out.AddRow("functions", fmt.Sprint(s.Functions))
	out.AddRow("metadata", fmt.Sprintf("digest %s, in sync on %d of %d running nodes", s.State.Short(), s.Agree, s.Alive))
	out.AddRow("metadata size", fmt.Sprintf("%s, %.1f of %.0f MiB", display.Plural(s.Records.Records, "record"), toMiB(s.Records.Bytes), toMiB(s.Records.Max)))
	for _, d := range s.Backups {
		out.AddRow("backup", describeDestination(d))
	}
	out.AddRow("version", s.Version)
	return out
}

func toMiB(b perigee.Bytes) float64 { return float64(b) / float64(perigee.MiB) }
