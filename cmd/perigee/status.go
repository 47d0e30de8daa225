package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
)

func newStatus(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the cluster's health", Args: exactArgs(),
		Long: "Status shows the cluster as the connected node sees it, followed by any warnings. The \"metadata\" line\n" +
			"is a digest of the cluster's configuration, with the number of nodes that agree on it. All nodes\n" +
			"normally agree within a second of a change. Warnings about the state of functions cover all running nodes.",
		Example: "  perigee status",
		RunE: func(cmd *cobra.Command, _ []string) error {
			p, err := t.adminClient(cmd.Context())
			if err != nil {
				return err
			}
			s, err := p.ClusterStatus(cmd.Context())
			if err != nil {
				return err
			}
			ready := "ready"
			if !s.Ready {
				ready = "not ready: " + s.Why
			}
			out := newTable("node", fmt.Sprintf("%s in %s, %s", s.Node, s.Region, ready))
			cluster := string(s.Cluster)
			if s.Epoch > 1 {
				cluster += fmt.Sprintf(", epoch %d: restored from a backup", s.Epoch)
			}
			out.addRow("cluster", cluster)
			out.addRow("domain", s.Domain)
			out.addRow("nodes", fmt.Sprintf("%d alive of %d, %s", s.Alive, s.Nodes, pluralize(s.Signers, "signer")))
			out.addRow("functions", fmt.Sprint(s.Functions))
			out.addRow("metadata", fmt.Sprintf("digest %s, in sync on %d of %d running nodes", s.State.Short(), s.Agree, s.Alive))
			out.addRow("metadata size", fmt.Sprintf("%s, %.1f of %.0f MiB", pluralize(s.Records.Records, "record"), toMiB(s.Records.Bytes), toMiB(s.Records.Max)))
			out.addRow("version", s.Version)
			if s.Disk != "" {
				out.addRow("disk", s.Disk)
			}
			if s.Rotten > 0 {
				out.addRow("corruption", pluralize(s.Rotten, "file")+" found corrupt since startup and repaired or downloaded again: replace the disk")
			}
			for _, w := range s.Worries {
				out.addRow("warning", w)
			}
			return t.printTable(cmd, s, out)
		},
	}
}

func toMiB(b perigee.Bytes) float64 { return float64(b) / float64(perigee.MiB) }
