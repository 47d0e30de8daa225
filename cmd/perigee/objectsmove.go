package main

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newObjectsMove(t *clusterTarget) *cobra.Command {
	var auto bool
	c := t.objectCommand(&cobra.Command{
		Use:   "move FUNCTION CLASS OBJECT [NODE|REGION]",
		Short: "Move an object to a node or a region",
		Args: func(_ *cobra.Command, args []string) error {
			if (auto && len(args) == 3) || (!auto && len(args) == 4) {
				return nil
			}
			return usageErrorf("expected FUNCTION CLASS OBJECT, and then a node, a region or --auto")
		},
		Long: "The object keeps serving while its data is copied. Its calls then wait for the handover, and its WebSockets\n" +
			"close with 1012. It stays at the destination until you run move with --auto, which also ends the effect of\n" +
			"a locationHint. The destination must satisfy the function's hard rules and the object's jurisdiction.",
		Example: "  perigee objects move chat Room lobby syd\n  perigee objects move chat Room lobby --auto",
	}, func(o selectedObject, place []string) error {
		o.query["to"] = place
		o.query.Set("auto", strconv.FormatBool(auto))
		var moved admin.MovedObject
		if err := o.call(http.MethodPost, "move", nil, &moved); err != nil {
			return err
		}
		next := "stays there until you move it with --auto"
		if auto {
			next = "is placed automatically"
		}
		return t.printResult(o.cmd, moved, "%s %q is on %s, and %s\n", o.class, o.query.Get("object"), formatSite(moved.ObjectSite), next)
	})
	c.Flags().BoolVar(&auto, "auto", false, "let the object follow its users again")
	return c
}

func newObjectsCells(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "cells FUNCTION",
		Short: "List the replica groups that store a function's objects",
		Long: "A cell's objects run on its node, which is its anchor unless that is unavailable. A directory records where\n" +
			"the named objects of its jurisdiction are. `perigee state ls` shows the size and the replicas of each cell.",
		Example: "  perigee objects cells chat",
		RunE: withFunctionClient(t.stateManager, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			cells, err := objectCells(cmd.Context(), p, args[0])
			if err != nil {
				return err
			}
			out := display.NewTable("CELL", "NODE", "REGION", "ANCHOR", "JURISDICTION", "DIRECTORY")
			out.EmptyMessage = args[0] + " has no state"
			for _, c := range cells {
				directory := "no"
				if c.Directory {
					directory = "yes"
				}
				out.AddRow(fmt.Sprint(c.Cell), cmp.Or(string(c.Node), "-"), cmp.Or(string(c.Region), "-"), string(c.Anchor), cmp.Or(c.Jurisdiction, "-"), directory)
			}
			return t.printTable(cmd, cells, out)
		}),
	}
}

func formatSite(s admin.ObjectSite) string {
	if s.Jurisdiction != "" {
		return fmt.Sprintf("%s (%s, cell %d, jurisdiction %s)", s.Node, s.Region, s.Cell, s.Jurisdiction)
	}
	return fmt.Sprintf("%s (%s, cell %d)", s.Node, s.Region, s.Cell)
}

func formatPlacementReason(at admin.ObjectLocation) string {
	text := cmp.Or(printableText(at.Reason), "-")
	if !at.Placed.IsZero() {
		text += " (" + at.Placed.UTC().Format(time.RFC3339) + ")"
	}
	if at.Fixed {
		text += "; it does not follow its users"
	}
	return text
}
