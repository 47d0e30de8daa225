package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs/domains"
)

// maxHostListBytes has room for 100,000 hosts.
const maxHostListBytes = 8 << 20

func newDomain(t *clusterTarget) *cobra.Command {
	return newCommandGroup("domain", "Manage the domains of your customers", newDomainAdd(t), newDomainLs(t), newDomainShow(t), newDomainRm(t))
}

func newDomainAdd(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "add FUNCTION [HOST...]",
		Short: "Attach domains to a function without a deploy",
		Long: "Add attaches hosts to a function, and prints the DNS records that their owners must create. Without HOST,\n" +
			"or with -, it reads one host per line from standard input. If some are refused, it adds the others and\n" +
			"exits with status 1.\n\n" +
			"A host is served, and gets a certificate, once its records lead to the cluster. If they do not within seven\n" +
			"days, it is removed.",
		Example: "  perigee domain add shops shop.customer.com\n  perigee domain add shops < domains.txt",
		RunE: func(cmd *cobra.Command, args []string) error {
			hosts, invalid, err := readHosts(cmd, args[1:])
			if err != nil {
				return err
			}
			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}
			if _, _, err := p.Function(cmd.Context(), args[0]); err != nil {
				return err
			}

			results, err := p.AddDomains(cmd.Context(), args[0], hosts)
			if !t.jsonOutput {
				printAddedDomains(cmd.OutOrStdout(), args[0], results)
			}
			return t.reportDomainChanges(cmd, "added", append(invalid, results...), err)
		},
	}
}

// readHosts returns the distinct hosts in the arguments or on standard input, and the refusals of the invalid ones.
func readHosts(cmd *cobra.Command, args []string) (hosts []string, invalid []admin.DomainChange, err error) {
	if in, ok := cmd.InOrStdin().(*os.File); ok && len(args) == 0 && term.IsTerminal(int(in.Fd())) {
		return nil, nil, usageErrorf("HOST is missing")
	}
	if len(args) == 0 || slices.Equal(args, []string{"-"}) {
		if args, err = readHostLines(cmd.InOrStdin()); err != nil {
			return nil, nil, err
		}
	}

	seen := map[string]bool{}
	for _, text := range args {
		host, err := domains.Parse(text)
		if err != nil {
			invalid = append(invalid, admin.DomainChange{Host: text, Error: err.Error()})
		} else if !seen[host] {
			seen[host] = true
			hosts = append(hosts, host)
		}
	}
	return hosts, invalid, nil
}

// readHostLines skips empty lines and comments.
func readHostLines(r io.Reader) (lines []string, err error) {
	text, err := io.ReadAll(io.LimitReader(r, maxHostListBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read standard input: %w", err)
	}
	if len(text) > maxHostListBytes {
		return nil, fmt.Errorf("standard input has more than %s: split the list", perigee.Bytes(maxHostListBytes))
	}

	for line := range strings.Lines(string(strict.NormalizeEncoding(text))) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			lines = append(lines, line)
		}
	}
	if len(lines) == 0 {
		return nil, usageErrorf("HOST is missing, and standard input has no hosts")
	}
	return lines, nil
}

func printAddedDomains(w io.Writer, function string, results []admin.DomainChange) {
	var waiting []admin.Domain
	for _, r := range results {
		switch {
		case r.Domain == nil:
		case r.Domain.State == perigee.DomainWaiting:
			waiting = append(waiting, *r.Domain)
		default:
			fmt.Fprintf(w, "%s is a domain of %s, and is %s\n", r.Host, function, r.Domain.State)
		}
	}
	if len(waiting) == 0 {
		return
	}

	added, next := waiting[0].Host, "show "+function+" "+waiting[0].Host
	if len(waiting) > 1 {
		added, next = fmt.Sprint(len(waiting), " domains"), "ls "+function
	}
	fmt.Fprintf(w, "added %s to %s; create these DNS records, unless they exist:\n", added, function)
	for _, d := range waiting {
		printDomainRecords(w, d.Expected)
	}
	fmt.Fprintf(w, "`perigee domain %s` shows the progress\n", next)
}

func printDomainRecords(w io.Writer, records []admin.DNSRecord) {
	for _, r := range records {
		if r.Type == "CNAME" {
			r.Value += "."
		}
		fmt.Fprintf(w, "  %s.  %-5s  %s\n", r.Name, r.Type, r.Value)
	}
}

// reportDomainChanges prints the refusals, or all results as JSON. It returns an error if a change was refused, or if cause
// ended the command early.
func (t *clusterTarget) reportDomainChanges(cmd *cobra.Command, verb string, results []admin.DomainChange, cause error) error {
	var refusals []string
	for _, r := range results {
		if r.Error != "" {
			refusals = append(refusals, r.Error)
		}
	}
	if t.jsonOutput && len(results) > 0 {
		if err := printJSON(cmd.OutOrStdout(), results); err != nil {
			return err
		}
	}

	switch {
	case cause != nil:
		return fmt.Errorf("%w (%d domains were %s before that, and repeating the command is safe)", cause, len(results)-len(refusals), verb)
	case len(refusals) == 0:
		return nil
	case len(results) == 1:
		return fmt.Errorf("%s", refusals[0])
	}

	for _, refusal := range slices.Compact(slices.Clone(refusals)) {
		fmt.Fprintln(cmd.ErrOrStderr(), refusal)
	}
	return fmt.Errorf("%d of %d domains were not %s", len(refusals), len(results), verb)
}

func newDomainLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "ls [FUNCTION]",
		Short:   "List domains and their states",
		Example: "  perigee domain ls shops",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			function := ""
			if len(args) > 0 {
				function = args[0]
				if _, _, err := p.Function(cmd.Context(), function); err != nil {
					return err
				}
			}
			list, err := p.Domains(cmd.Context(), function)
			if err != nil {
				return err
			}

			out := display.NewTable("HOST", "FUNCTION", "STATE", "REASON")
			out.EmptyMessage = "no domains: `perigee domain add FUNCTION HOST` adds one"
			for _, d := range list {
				out.AddRow(d.Host, d.Function, string(d.State), d.Reason)
			}
			return t.printTable(cmd, list, out)
		}),
	}
}

func newDomainShow(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "show FUNCTION HOST",
		Short:   "Check a domain's DNS records, and show its state",
		Example: "  perigee domain show shops shop.customer.com",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			d, err := p.CheckDomain(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			return t.printResult(cmd, d, "%s", formatDomain(&d))
		}),
	}
}

func formatDomain(d *admin.Domain) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, a domain of %s, is %s\n", d.Host, d.Function, d.State)
	if d.Reason != "" {
		fmt.Fprintln(&b, d.Reason)
	}

	if d.State == perigee.DomainWaiting {
		fmt.Fprintln(&b, "expected:")
		printDomainRecords(&b, d.Expected)
	}
	if len(d.Found) > 0 {
		fmt.Fprintln(&b, "found:")
		printDomainRecords(&b, d.Found)
	}

	if !d.CertificateExpires.IsZero() {
		fmt.Fprintf(&b, "its certificate expires on %s\n", d.CertificateExpires.Local().Format(time.DateOnly))
	}
	if !d.Expires.IsZero() {
		fmt.Fprintf(&b, "unless that changes, the domain is removed on %s\n", d.Expires.Local().Format(time.DateOnly))
	}
	return b.String()
}

func newDomainRm(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "rm FUNCTION HOST...",
		Short: "Detach domains from a function",
		Long: "Rm stops serving the hosts, and deletes their certificates. With - as HOST, it reads one host per line from\n" +
			"standard input.",
		Example: "  perigee domain rm shops shop.customer.com",
		RunE: func(cmd *cobra.Command, args []string) error {
			hosts, invalid, err := readHosts(cmd, args[1:])
			if err != nil {
				return err
			}
			if len(hosts) == 0 {
				return t.reportDomainChanges(cmd, "removed", invalid, nil)
			}
			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}

			subject := hosts[0]
			if len(hosts) > 1 {
				subject = fmt.Sprint(len(hosts), " domains")
			}
			if err := confirmOutage(cmd, fmt.Sprintf("%s will no longer serve %s", args[0], subject)); err != nil {
				return err
			}

			results, err := p.RemoveDomains(cmd.Context(), args[0], hosts)
			for _, r := range results {
				if r.Error == "" && !t.jsonOutput {
					fmt.Fprintf(cmd.OutOrStdout(), "removed %s\n", r.Host)
				}
			}
			return t.reportDomainChanges(cmd, "removed", append(invalid, results...), err)
		},
	}
}

// fateOfDomains continues the warning of `perigee rm`.
func fateOfDomains(ctx context.Context, p *admin.UserClient, function string) string {
	list, _ := p.Domains(ctx, function) // the warning is useful without them
	switch len(list) {
	case 0:
		return ""
	case 1:
		return "; its domain " + list[0].Host + " is removed too"
	}
	return fmt.Sprintf("; its %d domains are removed too", len(list))
}
