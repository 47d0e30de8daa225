package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/join"
)

// newBackup returns the group of backup commands, which with a file as its argument is also short for `backup create`.
func newBackup(t *clusterTarget) *cobra.Command {
	c := newBackupCreate(t)
	c.Use, c.Short = "backup FILE", "Back up cluster metadata, function bundles and stored data, to a file or continuously"
	c.Long = "`perigee backup FILE` is short for `perigee backup create FILE`. It refuses a name that looks like a\n" +
		"subcommand, and on a terminal asks about any other name without a dot, a slash or a digit."
	c.Args, c.SuggestionsMinimumDistance = backupArgs, 2
	c.PreRunE = func(cmd *cobra.Command, args []string) error { return confirmBackupName(cmd, args[0]) }
	c.AddCommand(newBackupCreate(t), newBackupEnable(t), newBackupDisable(t), newBackupStatus(t), newBackupResolve(t), newBackupVerify(t))
	return c
}

func newBackupCreate(t *clusterTarget) *cobra.Command {
	var via string
	var allowStale bool
	c := &cobra.Command{
		Use:   "create FILE",
		Short: "Back up the cluster to a file",
		Long: "A backup contains the cluster's configuration, the code of live revisions and rollback targets, and\n" +
			"the buckets, queues, SQL databases, Durable Objects and embedded blobs of functions, but no blobs in S3.\n" +
			"Secrets and imported certificates are encrypted to the operator keys, and the rest is not encrypted.\n\n" +
			"If code, data or a secret is missing, the file is written without it and the exit status is 1.\n" +
			"--allow-stale saves the node's own replica of state whose primary is unreachable. With --node, the\n" +
			"functions whose placement excludes that node are only named, so take one backup for each residency.",
		Example: "  perigee backup create perigee-$(date +%F).backup\n  perigee backup create --node wdc-1 us.backup",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := rejectEmptyFlags(cmd, "node"); err != nil {
				return err
			}
			if exists(args[0]) {
				return fmt.Errorf("%s already exists: choose another name", args[0])
			}

			p, err := t.adminClient(cmd.Context())
			if err == nil && via != "" {
				p, err = t.via(cmd.Context(), p, perigee.NodeID(via))
			}
			if err != nil {
				return err
			}

			download := p.Backup
			if via != "" {
				download = func(ctx context.Context) (io.ReadCloser, error) { return p.PartialBackup(ctx, allowStale) }
			} else if allowStale {
				download = p.BackupAllowingStale
			}
			b, err := downloadBackup(cmd.Context(), args[0], download, cmd.ErrOrStderr())
			if err != nil {
				return err
			}

			if err := reportBackup(t, cmd, b, args[0]+" has "); err != nil {
				return err
			}
			return checkGaps(cmd, args[0], b, b.Gaps(), via != "")
		},
	}

	c.Flags().StringVar(&via, "node", "", "back up only what this `NODE` may hold (default: everything, from the connected node)")
	c.Flags().BoolVar(&allowStale, "allow-stale", false, "if a function's state has no reachable primary, save the node's replica, marked with its age")
	return c
}

// backupAttempts limits how often an interrupted backup starts from the beginning.
const backupAttempts = 3

var errBackupInterrupted = errors.New("the transfer was interrupted")

// downloadBackup saves a backup, and starts again if the transfer is interrupted. The snapshot of a function's state is one
// transaction of its primary, so it cannot continue after a failover.
func downloadBackup(ctx context.Context, path string, download func(context.Context) (io.ReadCloser, error), progress io.Writer) (*join.Backup, error) {
	var interruption error
	for attempt := 1; ; attempt++ {
		r, err := download(ctx)
		if err != nil {
			return nil, errors.Join(interruption, err)
		}
		show := display.NewProgress(progress)
		b, err := saveBackup(path, show.StartTransfer("receiving the backup", 0).Reader(r))
		show.ClearPending()
		r.Close()
		if !errors.Is(err, errBackupInterrupted) || attempt == backupAttempts || ctx.Err() != nil {
			return b, err
		}
		interruption = err
		fmt.Fprintf(progress, "%v, for example by a failover; starting again (attempt %d of %d)\n", errBackupInterrupted, attempt+1, backupAttempts)
	}
}

// saveBackup writes a backup to a file, which gets its final name only after verification.
func saveBackup(path string, r io.Reader) (b *join.Backup, err error) {
	download := &backupDownload{Reader: r}
	err = osfile.WriteAtomicFunc(path, func(f *os.File) (err error) {
		if b, err = join.ReadBackup(io.TeeReader(download, f)); err != nil && download.broken {
			return fmt.Errorf("%w (%w), for example by a failover or a restart, so no file was written: "+
				"run the backup again, and see \"backup failed\" in the node's log if this repeats", errBackupInterrupted, err)
		} else if err != nil {
			return err
		}
		return f.Sync()
	})
	return b, err
}

// backupDownload tells a failure of the transfer from one of the local disk or of the verification.
type backupDownload struct {
	io.Reader
	broken bool
}

func (d *backupDownload) Read(p []byte) (int, error) {
	n, err := d.Reader.Read(p)
	d.broken = d.broken || (err != nil && err != io.EOF)
	return n, err
}

// reportBackup summarizes a backup file.
func reportBackup(t *clusterTarget, cmd *cobra.Command, b *join.Backup, prefix string) error {
	warnOfOmittedSecrets(cmd, b, b.Desired().ByName(), secretsInFile)
	noteExternalStores(cmd, b, "")
	for _, s := range b.Stale {
		warnIfStale(cmd, b, s.Function)
	}
	return t.printResult(cmd, b, "%s%s of cluster %s, epoch %d, with %s and %s (%s), written by %s at %s\n", prefix,
		display.Plural(b.Functions, "function"), b.Cluster, b.Epoch, display.Plural(b.Records, "record"), display.Plural(b.Bundles, "bundle"), display.Size(perigee.Bytes(b.Bytes)), b.Node, b.Made.Format(time.RFC3339))
}

// warnIfStale says how old a function's state in a backup is, if it was saved from a replica during an outage.
func warnIfStale(cmd *cobra.Command, b *join.Backup, function string) {
	for _, s := range b.Stale {
		if s.Function != function {
			continue
		}
		age := "its age is unknown"
		if !s.Confirmed.IsZero() {
			age = fmt.Sprintf("it was last known to be current at %s, %s before the backup", s.Confirmed.UTC().Format(time.RFC3339), display.Duration(max(0, b.Made.Sub(s.Confirmed))))
		}
		if !s.LastWrite.IsZero() {
			age += ", and its newest write is from " + s.LastWrite.UTC().Format(time.RFC3339)
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the state of %s is a replica's copy that %s saved during an outage, and may lack later writes: %s\n", function, b.Node, age)
	}
}
