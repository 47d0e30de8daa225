package main

import (
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newNode(t *clusterTarget) *cobra.Command {
	return newCommandGroup("node", "Run and manage nodes",
		newNodeRun(t), newNodeLs(t), newNodeDrain(t), newNodeUpgrade(t), newNodeExport(t), newNodeRm(t))
}

func newNodeLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the cluster's nodes",
		Example: "  perigee node ls",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			nodes, err := p.Nodes(cmd.Context())
			if err != nil {
				return err
			}

			out := display.NewTable("NODE", "REGION", "STATE", "ADDRESS", "RTT", "TRANSPORT", "LOADED", "ROLES", "VERSION", "CLOCK", "CERTIFICATE")
			for _, n := range nodes {
				state, rtt := string(n.State), display.Millis(time.Duration(n.RTT))
				if !n.Seen.IsZero() {
					state += " since " + n.Seen.Local().Format(secondLayout)
				}
				if n.Twin != "" {
					state += ", running on two machines"
				}
				if n.Draining {
					state += ", draining"
				}
				if n.Full {
					state += ", disk full"
				}
				if n.Self {
					rtt = "this node"
				}

				addr, clock := n.Addr.String(), formatClockOffset(n.ClockOff)
				if !n.Addr.IsValid() {
					addr = ""
				}
				if n.Version == "" { // only the node's ID is known
					clock = ""
				}
				over := n.Over
				if n.Relay != "" {
					over += " " + string(n.Relay)
				}

				warm := 0
				for _, w := range n.Revisions {
					if w == perigee.Warm {
						warm++
					}
				}
				version := n.Version
				if n.Containers.Workerd != "" {
					version += ", workerd " + n.Containers.Workerd
				}

				out.AddRow(string(n.ID), string(n.Region), state, addr, rtt, over, fmt.Sprint(warm), display.List(n.Roles), version,
					clock, formatDaysLeft(n.Expires))
			}
			return t.printTable(cmd, nodes, out)
		}),
	}
}

// formatClockOffset formats a clock's offset from the median of its peers.
func formatClockOffset(d perigee.Offset) string {
	switch {
	case d > 0:
		return time.Duration(d).String() + " behind"
	case d < 0:
		return time.Duration(-d).String() + " ahead"
	}
	return "in sync"
}

func formatDaysLeft(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return display.Plural(max(0, int(math.Round(time.Until(t).Hours()/24))), "day") + " left"
}

func newNodeDrain(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "drain",
		Short: "Stop sending traffic to a node without shutting it down",
		Long: "Drain applies to the node that the command connects to, so run it on that machine with --config.\n" +
			"Restart the node to make it accept traffic again.",
		Example: "  perigee --config /etc/perigee/node.toml node drain",
		RunE: func(cmd *cobra.Command, _ []string) error {
			t.noFailover = true
			p, err := t.adminClient(cmd.Context())
			if err != nil {
				return err
			}
			warnIfLastAllowedNode(cmd, p, func(n admin.NodeStatus) bool { return n.Self })
			if err := p.Drain(cmd.Context()); err != nil {
				return err
			}
			return t.printResult(cmd, map[string]bool{"draining": true}, "draining; the node accepts traffic again after a restart\n")
		},
	}
}
