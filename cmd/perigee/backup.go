package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/ops/restore"
	"github.com/perigee-edge/perigee/internal/sys/atomicfile"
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
		Short: "Back up the cluster to an unencrypted file",
		Long: "A backup contains the cluster's configuration, the code of live revisions and rollback targets, and\n" +
			"the buckets, queues, SQL databases, Durable Objects and embedded blobs of functions, but no blobs in S3.\n" +
			"It omits the code and data of functions whose placement excludes the node that takes it, and names\n" +
			"those functions. Take another backup for them on an allowed node, or select one with --node. The file\n" +
			"is verified while it is written, and an incomplete file is deleted.\n\n" +
			"If the node may store a function but cannot fetch its live code or reach the primary of its state, the\n" +
			"file is written without that part and the command exits with status 1. --allow-stale saves the node's\n" +
			"own replica of such state instead.\n\n" +
			"A restore needs operator.key and cannot decrypt secrets or imported certificates. Store those\n" +
			"separately.",
		Example: "  perigee backup create perigee-$(date +%F).backup\n  perigee backup create --node wdc-1 us.backup",
		RunE: func(cmd *cobra.Command, args []string) error {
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
			if allowStale {
				download = p.BackupAllowingStale
			}
			b, err := downloadBackup(cmd.Context(), args[0], download, cmd.ErrOrStderr())
			if err != nil {
				return err
			}

			if err := reportBackup(t, cmd, b, args[0]+" has ", nil); err != nil || len(b.Unreached)+len(b.Unfetched) == 0 {
				return err
			}
			if len(b.Unreached) == 0 {
				return fmt.Errorf("%s is incomplete, because %s could not fetch the code of %s: keep your older backups, and take another one after starting a node that has the code, or after deploying it again",
					args[0], b.Node, display.List(b.Unfetched))
			}

			next := "or save this node's replica with --allow-stale"
			if allowStale {
				next = "or use --node to select a node that has a replica (`perigee state ls`)"
			}
			return fmt.Errorf("%s is incomplete, because %s could not reach the state of %s: keep your older backups, and take another one when `perigee status` shows the state as available, %s",
				args[0], b.Node, display.List(b.Unreached), next)
		},
	}

	c.Flags().StringVar(&via, "node", "", "download the backup from this `NODE` (default: the connected node)")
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
	err = atomicfile.WriteFunc(path, func(f *os.File) (err error) {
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

// reportBackup summarizes a backup. It warns about omitted functions unless one of the other files has them.
func reportBackup(t *clusterTarget, cmd *cobra.Command, b *join.Backup, prefix string, others []*restore.Source) error {
	missing, stateless := slices.Clone(b.Missing), slices.Clone(b.Stateless)
	for _, f := range others {
		missing = slices.DeleteFunc(missing, func(name string) bool { return f.Backup.HasBundle(b.LiveBundle(name)) })
		stateless = slices.DeleteFunc(stateless, f.Backup.HasState)
	}
	if len(missing) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the backup lacks the code of %s, which %s may not store or could not fetch: take another backup on an allowed node (--node)\n", strings.Join(missing, ", "), b.Node)
	}
	if len(stateless) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the backup lacks the state of %s, which %s may not store or could not reach: take another backup on an allowed node (--node)\n", strings.Join(stateless, ", "), b.Node)
	}
	if len(b.External) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "note: the backup lacks the objects of %s, which are declared to be in S3: use the tools of that service\n", strings.Join(b.External, ", "))
	}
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
