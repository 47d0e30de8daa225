package main

import (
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

func newBackup(t *clusterTarget) *cobra.Command {
	var via string
	c := &cobra.Command{
		Use: "backup FILE", Short: "Back up cluster metadata, function bundles and key-value data to a file",
		Long: "A backup contains the cluster's configuration, the code of live revisions and rollback targets, and\n" +
			"the buckets and queues of functions. It omits the code and data of functions whose placement\n" +
			"excludes the node that takes it, and names those functions. Take another backup for them on an\n" +
			"allowed node, or select one with --node. The file is verified while it is written, and an incomplete\n" +
			"file is deleted.\n\n" +
			"A restore needs operator.key and cannot decrypt secrets or imported certificates. Store those\n" +
			"separately.",
		Example: "  perigee backup perigee-$(date +%F).backup\n  perigee backup --node wdc-1 us.backup",
		Args:    exactArgs("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if exists(args[0]) {
				return fmt.Errorf("%s already exists: choose another name, or remove it", args[0])
			}
			p, err := t.adminClient(cmd.Context())
			if err == nil && via != "" {
				p, err = t.via(cmd.Context(), p, perigee.NodeID(via))
			}
			if err != nil {
				return err
			}
			r, err := p.Backup(cmd.Context())
			if err != nil {
				return err
			}
			defer r.Close()
			b, err := saveBackup(args[0], r)
			if err != nil {
				return err
			}
			return reportBackup(t, cmd, b, args[0]+" has ", nil)
		},
	}
	c.Flags().StringVar(&via, "node", "", "download the backup from this `NODE` (default: the connected node)")
	return c
}

// saveBackup writes a backup to a file, which gets its final name only after verification.
func saveBackup(path string, r io.Reader) (b *join.Backup, err error) {
	err = atomicfile.WriteFunc(path, func(f *os.File) (err error) {
		if b, err = join.ReadBackup(io.TeeReader(r, f)); err != nil {
			return err
		}
		return f.Sync()
	})
	return b, err
}

// reportBackup summarizes a backup. It warns about omitted functions unless one of the other files has them.
func reportBackup(t *clusterTarget, cmd *cobra.Command, b *join.Backup, prefix string, others []*restore.File) error {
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
	return t.printResult(cmd, b, "%s%s of cluster %s, epoch %d, with %s and %s (%s), written by %s at %s\n", prefix,
		display.Plural(b.Functions, "function"), b.Cluster, b.Epoch, display.Plural(b.Records, "record"), display.Plural(b.Bundles, "bundle"), display.Size(perigee.Bytes(b.Bytes)), b.Node, b.Made.Format(time.RFC3339))
}
