package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
)

func newObjects(t *clusterTarget) *cobra.Command {
	return newCommandGroup("objects", "Inspect, move and delete Durable Objects",
		newObjectsLs(t), newObjectsShow(t), newObjectsKeys(t), newObjectsSQL(t), newObjectsExport(t),
		newObjectsMove(t), newObjectsCells(t), newObjectsRm(t), newObjectsDrop(t))
}

// objectsJSON sends a request to a route below /v1/objects, and decodes the response.
func objectsJSON(ctx context.Context, p *admin.UserClient, method string, segments []string, query url.Values, body io.Reader, out any) error {
	response, err := p.Objects(ctx, method, segments, query, body)
	if err != nil {
		return err
	}
	return errors.Join(json.NewDecoder(response).Decode(out), response.Close())
}

// pageFlags select a part of a long list.
type pageFlags struct {
	after string
	limit int
}

func (f *pageFlags) register(c *cobra.Command, what string) {
	c.Flags().StringVar(&f.after, "after", "", "continue after this `"+what+"`")
	c.Flags().IntVar(&f.limit, "limit", 100, "list at most `N` entries; 0 lists all")
}

// fetch calls get for each page, and returns the value of --after for the rest of the list.
func (f *pageFlags) fetch(query url.Values, get func() (count int, next string, err error)) (next string, err error) {
	if f.limit < 0 {
		return "", usageErrorf("--limit must not be negative")
	}
	for next, left := f.after, f.limit; ; {
		query.Set("after", next)
		query.Set("limit", strconv.Itoa(min(cmp.Or(left, admin.MaxObjectPage), admin.MaxObjectPage)))
		var count int
		if count, next, err = get(); err != nil || next == "" || (f.limit > 0 && count >= left) {
			return next, err
		}
		left = max(0, left-count)
	}
}

// printPage prints a list, and says how to continue it.
func (t *clusterTarget) printPage(cmd *cobra.Command, page any, table *display.Table, next string) error {
	err := t.printTable(cmd, page, table)
	if next != "" && !t.jsonOutput {
		fmt.Fprintf(cmd.ErrOrStderr(), "there are more: add --after %q, or --limit 0\n", next)
	}
	return err
}

func newObjectsLs(t *clusterTarget) *cobra.Command {
	var pages pageFlags
	var active bool
	var jurisdiction string
	c := &cobra.Command{
		Use:   "ls [FUNCTION [CLASS]]",
		Short: "List classes, or the objects of one",
		Long: "With a class, ls lists its objects in the order of their IDs. An object is listed while it has stored data,\n" +
			"an alarm, an instance or WebSockets. It is \"awake\" with an instance, and \"hibernating\" with only\n" +
			"WebSockets. Listing and inspecting wake no object.\n\n" +
			"The objects of a deleted class are listed under its namespace until they are removed.\n\n" +
			"Objects with a jurisdiction are listed only through a node there. Ls names the cells that it leaves out, and\n" +
			"exits with status 1 if one is unreachable.",
		Example: "  perigee objects ls chat\n  perigee objects ls chat Room --active",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) < 2 && slices.ContainsFunc([]string{"after", "limit", "active", "jurisdiction"}, cmd.Flags().Changed) {
				return usageErrorf("--after, --limit, --active and --jurisdiction need a function and a class")
			}
			if len(args) == 0 {
				return t.listAllNamespaces(cmd)
			}

			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if len(args) == 1 {
				return t.listClasses(cmd, p, args[0])
			}

			p, err = t.listingClient(cmd.Context(), p, args[0], jurisdiction)
			if err != nil {
				return err
			}

			all, query := admin.ObjectPage{Objects: []admin.Object{}}, url.Values{"active": {strconv.FormatBool(active)}, "jurisdiction": {strings.ToLower(jurisdiction)}}
			if all.Next, err = pages.fetch(query, func() (int, string, error) {
				var page admin.ObjectPage
				err := objectsJSON(cmd.Context(), p, http.MethodGet, args, query, nil, &page)
				all.Objects = append(all.Objects, page.Objects...)
				for _, o := range page.Omitted {
					if !slices.ContainsFunc(all.Omitted, func(known admin.ObjectOmission) bool { return known.Cell == o.Cell }) {
						all.Omitted = append(all.Omitted, o)
					}
				}
				return len(page.Objects), page.Next, err
			}); err != nil {
				return err
			}

			out := display.NewTable("ID", "NAME", "SIZE", "ALARM", "STATE", "SOCKETS", "NODE")
			out.EmptyMessage = "no matching objects"
			for _, o := range all.Objects {
				out.AddRow(o.ID, formatObjectName(o), display.Size(perigee.Bytes(o.Bytes)), formatAlarm(o), formatObjectState(o), strconv.Itoa(o.Sockets), cmp.Or(string(o.Node), "-"))
			}
			return errors.Join(t.printPage(cmd, all, out, all.Next), reportOmitted(cmd.ErrOrStderr(), all.Omitted))
		},
	}

	pages.register(c, "ID")
	c.Flags().BoolVar(&active, "active", false, "list only objects that are awake or have WebSockets")
	c.Flags().StringVar(&jurisdiction, "jurisdiction", "", "also list the objects of the jurisdiction with this `NAME` (default: the first that the function uses)")
	return c
}

func (t *clusterTarget) listAllNamespaces(cmd *cobra.Command) error {
	s, err := t.loadState(cmd.Context(), "")
	if err != nil {
		return err
	}
	list, out := []perigee.KeptStore{}, display.NewTable("FUNCTION", "NAMESPACE", "NODE", "ROLE", "OBJECTS", "SIZE")
	out.EmptyMessage = "no stored objects on the running nodes"
	for _, k := range s.Objects {
		if k.Role == kv.KeptPrimary || k.Role == kv.KeptRemoved {
			list = append(list, k)
			out.AddRow(k.Group(), k.Bucket, string(k.Node), formatBucketRole(k), strconv.Itoa(k.Keys), display.Size(perigee.Bytes(k.Bytes)))
		}
	}
	printStateProblems(cmd.ErrOrStderr(), s)
	return t.printTable(cmd, list, out)
}

func (t *clusterTarget) listClasses(cmd *cobra.Command, p *admin.UserClient, function string) error {
	var classes []admin.ObjectClass
	if err := objectsJSON(cmd.Context(), p, http.MethodGet, []string{function}, nil, nil, &classes); err != nil {
		return err
	}
	out := display.NewTable("CLASS", "NAMESPACE", "OBJECTS", "SIZE", "ALARMS", "AWAKE", "SOCKETS")
	out.EmptyMessage = function + " implements no Durable Object class"
	var omitted []admin.ObjectOmission
	for _, c := range classes {
		omitted = c.Omitted // they are the same for every class
		name := cmp.Or(c.Class, "(not deployed)")
		if c.Class == "" && !c.Removed.IsZero() {
			name = "(deleted)"
		}
		out.AddRow(name, c.Namespace, fmt.Sprint(c.Objects), display.Size(perigee.Bytes(c.Bytes)), fmt.Sprint(c.Alarms), strconv.Itoa(c.Awake), strconv.Itoa(c.Sockets))
	}
	return errors.Join(t.printTable(cmd, classes, out), reportOmitted(cmd.ErrOrStderr(), omitted))
}

func formatObjectName(o admin.Object) string {
	if o.Name == "" {
		return "-"
	}
	return strconv.Quote(o.Name)
}

func formatObjectState(o admin.Object) string {
	switch {
	case o.Awake:
		return "awake"
	case o.Sockets > 0:
		return "hibernating"
	}
	return "asleep"
}

func formatAlarm(o admin.Object) string {
	switch at := o.Alarm.UTC().Format(time.RFC3339); {
	case o.Alarm.IsZero():
		return "-"
	case o.AlarmRetries > 0:
		return fmt.Sprintf("%s (retry %d)", at, o.AlarmRetries)
	default:
		return at
	}
}

func newObjectsDrop(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "drop FUNCTION NAMESPACE",
		Short: "Delete all objects of a class that has been deleted",
		Long: "Objects are kept for 30 days after a migration has deleted their class or their function was removed.\n" +
			"Drop deletes them now. This cannot be undone. On a terminal, drop asks for confirmation.",
		Example: "  perigee objects drop chat OldRoom",
		RunE: withFunctionClient(t.stateClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			what := fmt.Sprintf("all %s objects of %s", args[1], args[0])
			if err := confirmOutage(cmd, "deleting "+what+" cannot be undone"); err != nil {
				return err
			}
			if err := objectsJSON(cmd.Context(), p, http.MethodPost, []string{args[0], args[1], "drop"}, nil, nil, new(any)); err != nil {
				return err
			}
			return t.printResult(cmd, struct{}{}, "deleted %s\n", what)
		}),
	}
}
