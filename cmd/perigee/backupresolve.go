package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
)

func newBackupResolve(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "resolve SERVICE",
		Short: "Choose this cluster's data after its continuous backup has forked",
		Long: "A backup forks if it has writes that the cluster lacks, for example after a node has started from an old disk\n" +
			"image, or a drill has enabled the backup. It then keeps both histories, and a restore asks which one to use.\n\n" +
			"Resolve makes the data that this cluster has now the default, with new full copies. Other histories expire\n" +
			"after the retention period, and the backups of other epochs stay. To keep the other side's data instead,\n" +
			"first load it with `perigee restore --history` or `perigee restore --fingerprint`.",
		Example: "  perigee restore s3:vault --history 1 --function shop\n  perigee backup resolve vault",
		RunE: withClient(t.signingClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			// A function that was just restored is about to begin another history, which the choice must include.
			s, _, err := awaitBackup(cmd.Context(), p, 10*time.Second)
			if err != nil {
				return err
			}
			service := strings.TrimPrefix(args[0], "s3:")
			i := slices.IndexFunc(s.Destinations, func(d admin.BackupDestination) bool { return d.Service == service && len(d.Forks) > 0 })
			if i < 0 {
				return fmt.Errorf("no running node knows of a fork at %s: `perigee backup status` lists the destinations and their forks", service)
			}
			if err := confirmOutage(cmd, describeResolution(s.Destinations[i])); err != nil {
				return err
			}
			ack, err := p.ResolveBackup(cmd.Context(), s.Destinations[i])
			if err != nil {
				return err
			}
			return t.printResult(cmd, ack, "restores from %s will use this cluster's data; wait for the new copies with `perigee backup status --wait 10m`\n", service)
		}),
	}
}

func describeResolution(d admin.BackupDestination) string {
	text := fmt.Sprintf("restores from %s will no longer ask about the writes that this cluster lacks", d.Service)
	if slices.ContainsFunc(d.Forks, func(f admin.BackupFork) bool { return f.History != 0 }) {
		text += fmt.Sprintf("; the other histories expire in %s, and until then need --history NUMBER --at %s", formatRetention(d.Retention), time.Now().UTC().Format("2006-01-02T15:04:05.000Z"))
	}
	for _, f := range d.Forks {
		text += "\n  " + diagnosis.DescribeFork(f)
	}
	return text
}
