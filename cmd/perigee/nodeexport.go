package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/join"
)

func newNodeExport(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "export FILE",
		Short: "Save the data of this machine's stopped node as a backup file",
		Long: "Export reads the records, code and replicas in the data directory. It needs no cluster and runs no function,\n" +
			"so it works for a node that was removed, or whose cluster was restored without it. Use the file with\n" +
			"`perigee restore`, like any other backup. Run the command as the user who owns the data directory.",
		Example: "  perigee node export survivor.backup",
		RunE: func(cmd *cobra.Command, args []string) error {
			if exists(args[0]) {
				return fmt.Errorf("%s already exists: choose another name", args[0])
			}
			path, err := t.configPath()
			if err != nil {
				return err
			}
			cfg, err := configs.Load(path)
			if err != nil {
				return err
			}
			b, omitted, err := exportNode(cmd.Context(), join.Dir(dataDir(path, cfg)), args[0])
			if err != nil {
				return err
			}
			for _, dir := range omitted {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: the file lacks %s, which is set aside, damaged or without its function: keep that directory if you may need it\n", dir)
			}
			return reportBackup(t, cmd, b, args[0]+" has ")
		},
	}
}

// exportNode verifies the file before it gets its final name.
func exportNode(ctx context.Context, dir join.Dir, path string) (b *join.Backup, omitted []string, err error) {
	err = osfile.WriteAtomicFunc(path, func(f *os.File) (err error) {
		defer context.AfterFunc(ctx, func() { f.Close() })()
		if omitted, err = restore.Export(dir, f); err != nil {
			return err
		}
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if b, err = join.ReadBackup(bufio.NewReader(f)); err != nil {
			return err
		}
		return f.Sync()
	})
	return b, omitted, cmp.Or(ctx.Err(), err)
}
