package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/storechange"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
)

func newState(t *clusterTarget) *cobra.Command {
	return newCommandGroup("state", "Manage key-value storage, and the replicas of all stored data",
		newStateLs(t), newStateGet(t), newStatePut(t), newStateRm(t), newDrop(t, "", "BUCKET"),
		newStateExport(t), newStateImport(t), newStateMove(t), newStatePromote(t),
		newStateReinstate(t), newStateDiscard(t), newStateReset(t))
}

func newStateLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [FUNCTION [BUCKET [PREFIX]]]",
		Short: "List buckets, databases, blob stores and object namespaces, or the keys in a bucket",
		Long: "Without a bucket, ls lists the buckets on every node with their role: \"primary\", \"replica\", \"set aside\" for\n" +
			"data that a promotion or a restore has superseded, or \"removed\" for a bucket that is no longer in the\n" +
			"manifest. Removed buckets are deleted after 30 days, unless you declare them again. In JSON, the first two\n" +
			"roles are \"home\" and \"copy\". A \"read replica\" only serves local reads, and does not protect the data.\n\n" +
			"SQL databases, blob stores and the namespaces of Durable Objects have their own tables.\n\n" +
			"The last table shows when each function's writes are acknowledged: once two of three nodes have them\n" +
			"(\"majority\"), once both nodes have them (\"standby\"), or once the primary has them (\"async\" and \"single\").\n" +
			"The write latency is a disk sync plus the round trip from the primary to the replica that it waits for.\n\n" +
			"With a bucket, ls lists its keys, ordered by their last write.",
		Example: "  perigee state ls\n  perigee state ls shop carts users/",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				cmd.SetOut(suggest.Verbatim(cmd.OutOrStdout()))
				return t.listKeys(cmd, args)
			}

			p, err := t.adminClient(cmd.Context())
			if err != nil {
				return err
			}
			s, err := p.State(cmd.Context(), withoutCell(strings.Join(args, "")))
			if err != nil {
				return err
			}

			if t.jsonOutput {
				return printJSON(cmd.OutOrStdout(), s)
			}
			if len(args) == 1 && len(s.All()) == 0 && len(s.Primaries) == 0 {
				if _, _, err := p.Function(cmd.Context(), args[0]); errors.Is(err, admin.ErrNotFound) {
					fmt.Fprintln(cmd.ErrOrStderr(), err)
					return nil
				}
			}
			return printState(cmd.OutOrStdout(), cmd.ErrOrStderr(), s)
		},
	}
}

// printState prints the buckets, the replication of each function, and any problems.
func printState(stdout, stderr io.Writer, s admin.State) error {
	out := display.NewTable("FUNCTION", "BUCKET", "NODE", "ROLE", "KEYS", "SIZE", "SINCE", "ID")
	out.EmptyMessage = "no buckets yet"
	if len(s.Primaries) > 0 {
		out.EmptyMessage = "no buckets on the running nodes"
	}
	for _, k := range s.Buckets {
		location, since := string(k.Node), display.Age(k.Since)
		if k.Role == kv.KeptNATS {
			location, since = "-", "-"
		}
		out.AddRow(k.Function, k.Bucket, location, formatBucketRole(k), strconv.Itoa(k.Keys), display.Size(perigee.Bytes(k.Bytes)), since, cmp.Or(k.ID, "-"))
	}
	if len(s.Buckets) == 0 && len(s.All()) > 0 {
		out = nil
	}
	tables := []*display.Table{
		out, storeTable(s.Databases, "DATABASE", "HISTORY"), storeTable(s.Blobs, "BLOB STORE", "OBJECTS"),
		storeTable(s.Objects, "NAMESPACE", "OBJECTS"), replicationTable(s.Groups()),
	}
	for i, table := range slices.DeleteFunc(tables, func(t *display.Table) bool { return t == nil }) {
		if i > 0 {
			fmt.Fprintln(stdout)
		}
		if err := table.Write(stdout); err != nil {
			return err
		}
	}
	printStateProblems(stderr, s)
	if s.NATS != "" {
		fmt.Fprintf(stderr, "sizes of NATS buckets are unavailable: %s\n", s.NATS)
	}
	for _, id := range slices.Sorted(maps.Keys(s.Missing)) {
		fmt.Fprintf(stderr, "buckets on %s are not listed: %s\n", id, s.Missing[id])
	}
	return nil
}

func printStateProblems(stderr io.Writer, s admin.State) {
	groups := s.Groups()
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		for _, problem := range stateProblems(groups[name]) {
			fmt.Fprintf(stderr, "warning: %s\n", problem)
		}
	}
}

// storeTable lists databases, blob stores or namespaces. It returns nil if there are none.
func storeTable(list []perigee.KeptStore, name, detail string) *display.Table {
	if len(list) == 0 {
		return nil
	}
	out := display.NewTable("FUNCTION", name, "NODE", "ROLE", detail, "SIZE", "SINCE", "ID")
	for _, k := range list {
		detail, size := strconv.Itoa(k.Keys), formatStoreSize(k)
		if k.Kind == perigee.KindSQL {
			detail = display.Size(perigee.Bytes(k.HistoryBytes))
		} else if k.Location != "" {
			detail = "-"
		}
		out.AddRow(k.Group(), k.Bucket, string(k.Node), formatBucketRole(k), detail, size, display.Age(k.Since), cmp.Or(k.ID, "-"))
	}
	return out
}

func formatStoreSize(k perigee.KeptStore) string {
	switch size := display.Size(perigee.Bytes(k.Bytes)); {
	case k.Location != "":
		return "in " + k.Location
	case k.Limits.Size == 0:
		return size
	default:
		return size + " of " + perigee.Bytes(k.Limits.Size).String()
	}
}

// printStoreSizes prints a line for each store of a function. It prints no sizes if the key may not see them.
func printStoreSizes(ctx context.Context, w io.Writer, p *admin.UserClient, m *perigee.Manifest) {
	stores := manifest.Stores(m)
	if len(stores) == 0 {
		return
	}
	s, _ := p.State(ctx, m.Name) // `perigee state ls` explains a failure
	for _, store := range stores {
		workflow, isWorkflow := perigee.WorkflowOfClass(store.Name)
		switch k, ok := storechange.Find(s, store.Kind.Listed, store.Stored); {
		case isWorkflow && store.Kind == manifest.Objects:
			fmt.Fprintf(w, "[workflows.%s]: `perigee workflow ls %s %[1]s` lists its instances\n", workflow, cmp.Or(store.Owner, m.Name))
		case store.Owner != "":
			fmt.Fprintf(w, "[%s]: belongs to %s\n", store.Key(), store.Owner)
		case !ok || store.Deleted:
		case k.Many:
			total := sumTenants(k, s.Objects)
			fmt.Fprintf(w, "[%s]: %s, %s\n", store.Key(), display.Plural(*total.Tenants, "tenant"), display.Size(perigee.Bytes(total.Bytes)))
		case store.Kind == manifest.Objects:
			fmt.Fprintf(w, "[%s]: %s, %s, %s\n", store.Key(), display.Plural(k.Keys, "object"), formatStoreSize(k), formatObjectNodes(s, k))
		case k.Role == kv.KeptPrimary:
			fmt.Fprintf(w, "[%s]: %s, primary %s\n", store.Key(), formatStoreSize(k), k.Node)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Cells)) {
		if s.Cells[name].Trouble != "" {
			fmt.Fprintf(w, "the cell %s is unavailable, so its objects may not be counted: see `perigee status`\n", name)
		}
	}
}

// formatObjectNodes says where the objects of a namespace run.
func formatObjectNodes(s admin.State, total perigee.KeptStore) string {
	byNode, unavailable := map[perigee.NodeID]int{}, total.Keys
	for _, k := range s.Objects {
		if k.Bucket == total.Bucket && k.Role == kv.KeptPrimary && k.Keys > 0 {
			byNode[k.Node] += k.Keys
			unavailable -= k.Keys
		}
	}
	var parts []string
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		parts = append(parts, fmt.Sprintf("%d on %s", byNode[id], id))
	}
	if unavailable > 0 {
		parts = append(parts, fmt.Sprintf("%d unavailable", unavailable))
	} else if len(s.Cells) == 0 || len(parts) == 0 {
		return "primary " + string(primaryOf(s.Primaries[total.Function]))
	}
	return strings.Join(parts, ", ")
}

// formatBucketRole translates a role into the terms of the documentation. The JSON values are older and cannot change.
func formatBucketRole(k perigee.KeptStore) string {
	role := k.Role
	switch role {
	case kv.KeptPrimary:
		role = "primary"
	case kv.KeptCopy:
		role = "replica"
	case kv.KeptPartial:
		role = "incomplete replica"
	}
	if !k.Until.IsZero() {
		role += ", deleted on " + k.Until.Format(time.DateOnly)
	}
	return role
}

func (t *clusterTarget) listKeys(cmd *cobra.Command, args []string) error {
	p, err := t.stateClient(cmd.Context(), args[0])
	if err != nil {
		return err
	}
	prefix := strings.Join(args[2:], "")
	out, all := display.NewTable("KEY", "SIZE", "AGE", "ETAG"), []kv.Listed{}
	out.EmptyMessage = "no matching keys"
	for k, err := range kv.Via(p, args[0], args[1]).List(cmd.Context(), kv.ListOptions{Prefix: prefix}) {
		if err != nil {
			return err
		}
		out.AddRow(strconv.Quote(k.Key), strconv.Itoa(k.Size), display.Age(k.Modified), k.ETag)
		all = append(all, k)
	}
	return t.printTable(cmd, all, out)
}

// checkNotInternal returns an error for the buckets that the gateway maintains. The admin API cannot reject writes to
// them, because `perigee dev --keep` and `perigee state import --internal` restore queued messages through it.
func checkNotInternal(bucket string) error {
	if strings.HasPrefix(bucket, "_") {
		return fmt.Errorf("cannot change %s: buckets whose names start with _ hold the gateway's queues and trigger progress; manage messages with `perigee queue`", bucket)
	}
	return nil
}

func newStateGet(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "get FUNCTION BUCKET KEY",
		Short:   "Print the value of a key",
		Example: "  perigee state get shop carts anna",
		RunE: withFunctionClient(t.stateClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			value, err := kv.Via(p, args[0], args[1]).Get(cmd.Context(), args[2])
			if err != nil {
				return err
			}
			_, err = cmd.OutOrStdout().Write(value.Data)
			return err
		}),
	}
}

func newStatePut(t *clusterTarget) *cobra.Command {
	var mediaType string
	c := &cobra.Command{
		Use:     "put FUNCTION BUCKET KEY [VALUE]",
		Short:   "Set a key to a value, or to standard input",
		Example: "  perigee state put shop carts anna tea\n  perigee state put shop images logo --type image/png < logo.png",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkNotInternal(args[1]); err != nil {
				return err
			}
			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			bucket := kv.Via(p, args[0], args[1])
			if err := bucket.CheckAccess(cmd.Context()); err != nil { // before the node gets any value
				return err
			}
			value := cmd.InOrStdin()
			if len(args) > 3 {
				value = strings.NewReader(args[3])
			}
			etag, err := bucket.Put(cmd.Context(), args[2], value, kv.PutOptions{Type: mediaType})
			if err != nil {
				return err
			}
			return t.printResult(cmd, map[string]string{"etag": etag}, "wrote %s, ETag %s\n", args[2], etag)
		},
	}
	c.Flags().StringVar(&mediaType, "type", "", "media `TYPE` of the value")
	return c
}

func newStateRm(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "rm FUNCTION BUCKET KEY",
		Short:   "Delete a key",
		Example: "  perigee state rm shop carts anna",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkNotInternal(args[1]); err != nil {
				return err
			}
			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if err := confirmOutage(cmd, fmt.Sprintf("deleting %q from bucket %s of %s cannot be undone", args[2], args[1], args[0])); err != nil {
				return err
			}
			if err := kv.Via(p, args[0], args[1]).Delete(cmd.Context(), args[2]); err != nil {
				return err
			}
			return t.printResult(cmd, struct{}{}, "deleted %s\n", args[2])
		},
	}
}

func newStateMove(t *clusterTarget) *cobra.Command {
	var auto bool
	cmd := &cobra.Command{
		Use:   "move FUNCTION {NODE | --auto}",
		Short: "Move a function's state to another node, or let it follow its traffic",
		Args: func(_ *cobra.Command, args []string) error {
			switch {
			case !auto && len(args) == 1:
				return usageErrorf("NODE is missing")
			case auto && len(args) == 2:
				return usageErrorf("--auto chooses the node: leave out %q or --auto", args[1])
			}
			return nil
		},
		Long: "Move makes an allowed node the primary of all data that a function stores, after copying them there if\n" +
			"necessary. The other replicas follow to nodes near it. The function keeps running, and no write is lost or\n" +
			"rejected.\n\n" +
			"The choice is permanent: after a failover or a restart, that node becomes the primary again as soon as it\n" +
			"has caught up. With --auto, the primary follows its traffic instead, as it does for a new function.\n\n" +
			cellArgumentHelp + "\nWith --auto, a cell returns to its anchor.",
		Example: "  perigee state move shop ams-1\n  perigee state move shop --auto",
		RunE: withFunctionClient(t.stateManager, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			if auto {
				if err := p.MoveStateAutomatically(cmd.Context(), args[0]); err != nil {
					return err
				}
				if namesCell(args[0]) {
					return t.printResult(cmd, struct{}{}, "the cell %s now returns to its anchor\n", args[0])
				}
				return t.printResult(cmd, struct{}{}, "the primary of the state of %s now follows its traffic\n", args[0])
			}

			start := time.Now()
			if err := moveState(cmd.Context(), p, args[0], perigee.NodeID(args[1]), display.NewProgress(cmd.ErrOrStderr())); err != nil {
				return err
			}
			return t.printResult(cmd, struct{}{}, "moved the state of %s to %s in %.1f s\n", args[0], args[1], time.Since(start).Seconds())
		}),
	}

	cmd.Flags().BoolVar(&auto, "auto", false, "let the primary move to the allowed node where requests wait least")
	return cmd
}

// moveState moves a function's buckets and shows the progress.
func moveState(ctx context.Context, p *admin.UserClient, function string, to perigee.NodeID, show *display.Progress) error {
	defer show.ClearPending()
	done := make(chan error, 1)
	go func() { done <- p.MoveState(ctx, function, to) }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(progressInterval):
		}
		if s, err := p.State(ctx, withoutCell(function)); err == nil {
			sizes := map[perigee.NodeID]perigee.Bytes{}
			for _, k := range s.All() {
				if k.Group() == function && k.Role != kv.KeptAside && k.Role != kv.KeptNATS && k.Role != kv.KeptRead {
					sizes[k.Node] += perigee.Bytes(k.Bytes)
				}
			}
			show.ShowPending("%s has %s of %s", to, display.Size(sizes[to]), display.Size(sizes[primaryOf(s.Groups()[function])]))
		}
	}
}
