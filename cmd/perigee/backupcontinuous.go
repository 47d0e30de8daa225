package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/upload"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/storage/group"
)

const defaultBackupRetention = 7 * 24 * time.Hour

func newBackupEnable(t *clusterTarget) *cobra.Command {
	var secrets bool
	var retention string
	var interval time.Duration
	c := &cobra.Command{
		Use:   "enable SERVICE",
		Short: "Back up the cluster continuously to an S3 service",
		Long: "SERVICE is a name in s3_services of node.toml. The nodes upload a full copy of the cluster's records, code\n" +
			"and state, and then the changes of each interval. Everything is signed, and encrypted to the operator keys.\n" +
			"A function is included only if its hard rules allow the region of the service, so you can enable several.\n\n" +
			"Running the command again starts new full copies, and can change the retention period. A shorter period\n" +
			"asks for confirmation on a terminal, and deletes nothing for a day.",
		Example: "  perigee backup enable vault\n  perigee backup enable vault --retention 30d --interval 10s",
		RunE: func(cmd *cobra.Command, args []string) error {
			service := strings.TrimPrefix(args[0], "s3:")
			if err := perigee.CheckLabel(service); err != nil {
				return usageErrorf("SERVICE is a name in s3_services of node.toml: %w", err)
			}
			var period perigee.Duration
			if cmd.Flags().Changed("retention") {
				var err error
				if period, err = parseRetention(retention); err != nil {
					return err
				}
			}
			if cmd.Flags().Changed("interval") && (interval < record.MinBackupInterval || interval > record.MaxBackupInterval || interval%time.Second != 0) {
				return usageErrorf("--interval %v: want whole seconds from 1s to 1m", interval)
			}

			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}
			s, err := p.BackupStatus(cmd.Context())
			if err != nil {
				return err
			}

			period = cmp.Or(period, s.Retentions[service], perigee.Duration(defaultBackupRetention))
			if period < s.Retentions[service] {
				if err := confirmOutage(cmd, describeShorterRetention(s, service, period)); err != nil {
					return err
				}
			}

			options := admin.BackupOptions{Retention: time.Duration(period), Interval: interval}
			if cmd.Flags().Changed("secrets") {
				options.Secrets = &secrets
			}
			if _, err := p.ConfigureBackup(cmd.Context(), service, options); err != nil {
				return err
			}
			if s, err = p.BackupStatus(cmd.Context()); err != nil {
				return err
			}

			fmt.Fprintln(cmd.ErrOrStderr(), "note: secrets and imported certificates are", describeBackupSecrets(s, service))
			for _, omission := range backupOmissions(s) {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning: not covered:", omission)
			}
			return t.printResult(cmd, s, "continuous backup to %s is on, and keeps %s; wait for the first copy with `perigee backup status --wait 10m`\n"+
				"keep an operator key and this fingerprint away from the cluster: %s\n", service, formatRetention(period), s.Fingerprint)
		},
	}

	c.Flags().BoolVar(&secrets, "secrets", false, "include secret values and imported certificates (default: as before, and true for a new destination)")
	c.Flags().StringVar(&retention, "retention", "", "how far back a restore can go, as a `PERIOD` (default: the previous one, or 7d)")
	c.Flags().DurationVar(&interval, "interval", 0, "upload changes once in this `DURATION`, up to 1m; a longer one costs less and can lose more (default: the previous one, or 1s)")
	return c
}

func parseRetention(text string) (period perigee.Duration, err error) {
	if strings.Contains(text, "M") {
		return 0, usageErrorf("--retention %q: M could mean months or minutes: give the period in days or hours, like 90d", text)
	}
	err = period.UnmarshalText([]byte(strings.ToLower(text)))
	if err != nil || time.Duration(period) < record.MinBackupRetention || time.Duration(period) > record.MaxBackupRetention {
		return 0, usageErrorf("--retention %q: want a period from 1h to 3650d, like 30d", text)
	}
	return period, nil
}

func describeShorterRetention(s admin.BackupStatus, service string, period perigee.Duration) string {
	before := formatRetention(s.Retentions[service])
	return fmt.Sprintf("the retention of %s drops from %s to %s, so older backups will be deleted in 24 hours: until then, `perigee backup enable %[1]s --retention %[4]s` keeps them",
		service, before, formatRetention(period), strings.NewReplacer(" days", "d", " day", "d").Replace(before))
}

func newBackupDisable(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "disable SERVICE",
		Short:   "Stop the continuous backup to an S3 service",
		Long:    "The existing backup stays in the bucket and can be restored. It no longer expires.",
		Example: "  perigee backup disable vault",
		RunE: withClient(t.signingClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			s, err := p.BackupStatus(cmd.Context())
			if err != nil {
				return err
			}
			service := strings.TrimPrefix(args[0], "s3:")
			if !slices.Contains(s.Suspended, service) && !slices.ContainsFunc(s.Destinations, func(d admin.BackupDestination) bool { return d.Service == service }) {
				return fmt.Errorf("continuous backup to %s is not on: `perigee backup status` lists the destinations", service)
			}
			ack, err := p.DisableBackup(cmd.Context(), service, time.Duration(s.Retentions[service]))
			if err != nil {
				return err
			}
			return t.printResult(cmd, ack, "continuous backup to %s is off; the existing backup stays in the bucket\n", service)
		}),
	}
}

func newBackupStatus(t *clusterTarget) *cobra.Command {
	var wait time.Duration
	c := &cobra.Command{
		Use:   "status",
		Short: "Show what the continuous backup can restore, and what it omits",
		Long: "A backup is behind by the age of the oldest change that it lacks. With --wait, the command succeeds once\n" +
			"all destinations have every change that was made before it started. The nodes list the bucket to confirm\n" +
			"that, and first replace any object that is missing, changed or archived.",
		Example: "  perigee backup status\n  perigee backup status --wait 10m",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			s, saved, err := awaitBackup(cmd.Context(), p, wait)
			const off = "continuous backup is off: start it with `perigee backup enable SERVICE`"
			switch {
			case err != nil:
				return err
			case len(s.Destinations) == 0 && wait > 0:
				return errors.New(off)
			case len(s.Destinations) == 0:
				return t.printResult(cmd, s, "%s\n", off)
			}
			if err := t.printTable(cmd, s, backupTable(s)); err != nil || saved || wait <= 0 {
				return err
			}
			return fmt.Errorf("the backup is still behind after %v", wait)
		}),
	}
	c.Flags().DurationVar(&wait, "wait", 0, "wait up to this `DURATION` for all earlier changes to be saved")
	return c
}

// awaitBackup reports whether all destinations have received the changes from before the call within a time.
func awaitBackup(ctx context.Context, p *admin.UserClient, limit time.Duration) (s admin.BackupStatus, saved bool, err error) {
	if limit <= 0 {
		s, err = p.BackupStatus(ctx)
		return s, false, err
	}
	for began := time.Now(); ; backoff.Sleep(ctx, 250*time.Millisecond) {
		waited := time.Since(began)
		s, err = p.CheckedBackupStatus(ctx, waited)
		saved = !slices.ContainsFunc(s.Destinations, func(d admin.BackupDestination) bool { return !d.IsSaved(waited) })
		if err != nil || saved || waited >= limit {
			return s, saved, err
		}
	}
}

// saveRecentWrites precedes the removal or replacement of a function's state. A failing backup must not prevent either.
func saveRecentWrites(cmd *cobra.Command, p *admin.UserClient, function string) {
	ctx, cancel := context.WithTimeout(cmd.Context(), 10*time.Second)
	defer cancel()
	if err := upload.SaveRecent(ctx, p, function); err != nil {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", err)
	}
}

func backupTable(s admin.BackupStatus) *display.Table {
	out := display.NewTable("fingerprint", s.Fingerprint)
	for _, d := range s.Destinations {
		out.AddRow("destination", describeDestination(d))
		out.AddRow("  requests", describeBackupRequests(d))
		for _, id := range d.Unconfigured {
			out.AddRow("  node "+string(id), "lacks this service in its node.toml, and cannot upload if it becomes a primary")
		}
		if from := s.PruneFrom[d.Service]; time.Until(from) > 0 {
			out.AddRow("  retention", "nothing expires before "+from.UTC().Format(time.RFC3339))
		}
		for _, f := range d.Forks {
			out.AddRow("  fork", diagnosis.DescribeFork(f))
		}
		out.AddRow("  secrets", describeBackupSecrets(s, d.Service))
		out.AddRow("  records", describeBackupProgress(d.Records))
		for _, f := range d.Functions {
			out.AddRow("  function "+f.Function, describeBackupPart(f))
			for _, cell := range f.Cells {
				out.AddRow("    cell "+cell.Function, describeBackupPart(cell))
			}
		}
	}
	for _, omission := range backupOmissions(s) {
		out.AddRow("not covered", omission)
	}
	out.AddRow("never covered", "usage and buckets in your own NATS cluster")
	return out
}

func describeDestination(d admin.BackupDestination) string {
	d.Error, d.RestorableFrom = "", time.Time{} // they are shown with each part
	return fmt.Sprintf("%s in %s, keeps %s, %s", d.Service, d.Region, formatRetention(d.Retention), describeBackupProgress(d.BackupProgress))
}

func describeBackupRequests(d admin.BackupDestination) string {
	rate := "not measured yet"
	if n := d.RequestsPerMonth; n != nil && *n >= 1e5 {
		rate = fmt.Sprintf("about %.2f million a month", float64(*n)/1e6)
	} else if n != nil && *n > 0 {
		rate = fmt.Sprintf("about %d a month", *n)
	} else if n != nil { // the first hourly audit is still to come
		rate = "none since the start"
	}
	return fmt.Sprintf("%s, with an interval of %v", rate, d.Interval)
}

func describeBackupPart(f admin.BackupFunction) string {
	if f.Excluded != "" {
		return "excluded by " + f.Excluded
	}
	return describeBackupProgress(f.BackupProgress)
}

func describeBackupProgress(p admin.BackupProgress) string {
	text := "up to date"
	if !p.Complete {
		text = "incomplete"
	} else if p.Lag > 0 {
		text = fmt.Sprintf("%v behind", max(time.Second, time.Duration(p.Lag).Round(time.Second)))
	}
	if p.Complete && p.Checking {
		text += ", not checked yet"
	} else if !p.RestorableFrom.IsZero() {
		text += ", restorable from " + p.RestorableFrom.UTC().Format(time.RFC3339Nano)
	}
	if p.Error != "" {
		text += ": " + p.Error
	}
	return text
}

func describeBackupSecrets(s admin.BackupStatus, service string) string {
	if slices.Contains(s.WithSecrets, service) {
		return "included, encrypted to the operator keys"
	}
	return "not included: add them with `perigee backup enable " + service + " --secrets`"
}

func backupOmissions(s admin.BackupStatus) (list []string) {
	for _, name := range s.Uncovered {
		if key := group.KeyNamed(name); key.Cell != 0 {
			list = append(list, fmt.Sprintf("cell %s, whose jurisdiction %q allows no destination", key, key.Jurisdiction()))
		} else {
			list = append(list, "function "+name+", whose hard rules allow no destination")
		}
	}
	for _, name := range s.External {
		list = append(list, "blob store "+name+", which is in S3")
	}
	return list
}

func formatRetention(d perigee.Duration) string {
	const day = perigee.Duration(24 * time.Hour)
	if d%day == 0 {
		return display.Plural(int(d/day), "day")
	}
	return d.String()
}
