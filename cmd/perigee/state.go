package main

import (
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
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/state"
)

func newState(t *clusterTarget) *cobra.Command {
	return newCommandGroup("state", "Manage key-value storage",
		newStateLs(t), newStateGet(t), newStatePut(t), newStateRm(t), newStateExport(t), newStateImport(t), newStateMove(t), newStatePromote(t), newStateReset(t))
}

func newStateLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use: "ls [FUNCTION [BUCKET [PREFIX]]]", Short: "List buckets, or the keys in a bucket", Args: maxArgs(3),
		Long: "Without a bucket, ls lists the buckets on every node with their role. \"home\" is the primary and \"copy\" the\n" +
			"standby. \"set aside\" is a former primary's data after a failover. \"removed\" buckets are no longer in the\n" +
			"manifest and are deleted after 30 days, unless you declare them again.\n" +
			"With a bucket, ls lists its keys, ordered by their last write.",
		Example: "  perigee state ls\n  perigee state ls shop carts users/",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				return t.listKeys(cmd, args)
			}
			p, err := t.adminClient(cmd.Context())
			if err != nil {
				return err
			}
			s, err := p.State(cmd.Context(), strings.Join(args, ""))
			if err != nil {
				return err
			}
			out := newTable("FUNCTION", "BUCKET", "NODE", "ROLE", "KEYS", "SIZE", "SINCE", "ID")
			out.emptyMessage = "no buckets yet"
			for _, k := range s.Buckets {
				what := k.Role
				if !k.Until.IsZero() {
					what += ", deleted on " + k.Until.Format(time.DateOnly)
				}
				on, since := string(k.Node), formatAge(k.Since)
				if k.Role == state.KeptNATS {
					on, since = "-", "-"
				}
				out.addRow(k.Function, k.Bucket, on, what, strconv.Itoa(k.Keys), formatSize(perigee.Bytes(k.Bytes)), since, k.ID)
			}
			if err := t.printTable(cmd, s, out); err != nil || t.jsonOutput {
				return err
			}
			for name, h := range s.Homes {
				if h.Trouble != "" {
					fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s\n", name, h.Trouble)
				}
			}
			if s.NATS != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "sizes of NATS buckets are unavailable: %s\n", s.NATS)
			}
			for id, why := range s.Missing {
				fmt.Fprintf(cmd.ErrOrStderr(), "buckets on %s are not listed: %s\n", id, why)
			}
			return nil
		},
	}
}

func (t *clusterTarget) listKeys(cmd *cobra.Command, args []string) error {
	p, err := t.stateClient(cmd.Context(), args[0])
	if err != nil {
		return err
	}
	prefix := ""
	if len(args) > 2 {
		prefix = args[2]
	}
	out, all := newTable("KEY", "SIZE", "AGE", "ETAG"), []state.Listed{}
	out.emptyMessage = "no matching keys"
	for from := ""; ; {
		q := url.Values{"prefix": {prefix}}
		if from != "" {
			q.Set("from", from)
		}
		resp, err := p.Bucket(cmd.Context(), args[0], args[1], keyRequest(http.MethodGet, "", q.Encode(), nil))
		if err != nil {
			return err
		}
		var page state.List
		err = errors.Join(json.NewDecoder(resp.Body).Decode(&page), resp.Body.Close())
		if err != nil {
			return err
		}
		for _, k := range page.Keys {
			out.addRow(strconv.Quote(k.Key), strconv.Itoa(k.Size), formatAge(k.Modified), k.ETag)
		}
		all = append(all, page.Keys...)
		if from = page.Next; from == "" {
			return t.printTable(cmd, all, out)
		}
	}
}

// keyRequest builds the request that a function would send for a key.
func keyRequest(method, key, query string, value io.Reader) *http.Request {
	r, _ := http.NewRequest(method, "http://bucket/", value) // the URL is constant
	r.URL.Path, r.URL.RawQuery = "/"+key, query
	return r
}

// reachBucket checks that the connected node may handle the bucket, before any value is sent to it.
func reachBucket(ctx context.Context, p *node.Person, function, bucket string) error {
	resp, err := p.Bucket(ctx, function, bucket, keyRequest(http.MethodGet, "", "limit=1", nil))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func newStateGet(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use: "get FUNCTION BUCKET KEY", Short: "Print the value of a key", Args: exactArgs("FUNCTION", "BUCKET", "KEY"),
		Example: "  perigee state get shop carts anna",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			resp, err := p.Bucket(cmd.Context(), args[0], args[1], keyRequest(http.MethodGet, args[2], "", nil))
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			_, err = io.Copy(cmd.OutOrStdout(), resp.Body)
			return err
		},
	}
}

func newStatePut(t *clusterTarget) *cobra.Command {
	var kind string
	c := &cobra.Command{
		Use: "put FUNCTION BUCKET KEY [VALUE]", Short: "Set a key to a value, or to standard input", Args: cobra.RangeArgs(3, 4),
		Example: "  perigee state put shop carts anna tea\n  perigee state put shop images logo --type image/png < logo.png",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if err := reachBucket(cmd.Context(), p, args[0], args[1]); err != nil {
				return err
			}
			value := cmd.InOrStdin()
			if len(args) > 3 {
				value = strings.NewReader(args[3])
			}
			r := keyRequest(http.MethodPut, args[2], "", value)
			if kind != "" {
				r.Header.Set("Content-Type", kind)
			}
			resp, err := p.Bucket(cmd.Context(), args[0], args[1], r)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			return t.printResult(cmd, map[string]string{"etag": resp.Header.Get("Etag")}, "wrote %s, ETag %s\n", args[2], resp.Header.Get("Etag"))
		},
	}
	c.Flags().StringVar(&kind, "type", "", "media `TYPE` of the value")
	return c
}

func newStateRm(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use: "rm FUNCTION BUCKET KEY", Short: "Delete a key", Args: exactArgs("FUNCTION", "BUCKET", "KEY"),
		Example: "  perigee state rm shop carts anna",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			resp, err := p.Bucket(cmd.Context(), args[0], args[1], keyRequest(http.MethodDelete, args[2], "", nil))
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			return t.printResult(cmd, struct{}{}, "deleted %s\n", args[2])
		},
	}
}

func newStateExport(t *clusterTarget) *cobra.Command {
	var id string
	c := &cobra.Command{
		Use: "export FUNCTION BUCKET", Short: "Export a bucket as JSON Lines", Args: exactArgs("FUNCTION", "BUCKET"),
		Long: "Export reads the bucket on its home node. Use --id to export another entry of `perigee state ls`, such as a\n" +
			"bucket that was set aside after a failover.",
		Example: "  perigee state export shop carts > carts.jsonl",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			s, err := p.State(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if id == "" { // a NATS bucket may coexist with the local bucket that it replaced
				if i := slices.IndexFunc(s.Buckets, func(k state.Kept) bool { return k.Bucket == args[1] && k.Role == state.KeptNATS }); i >= 0 {
					id = s.Buckets[i].ID
				}
			}
			for _, k := range s.Buckets {
				if k.Bucket != args[1] || id == "" && k.Role != state.KeptHome && k.Role != state.KeptRemoved || id != "" && k.ID != id {
					continue
				}
				lines, err := p.ExportBucket(cmd.Context(), k)
				if err != nil {
					return err
				}
				defer lines.Close()
				_, err = io.Copy(cmd.OutOrStdout(), lines)
				return err
			}
			return fmt.Errorf("bucket not found on any reachable node: see `perigee state ls %s`", args[0])
		},
	}
	c.Flags().StringVar(&id, "id", "", "export the bucket with this `ID` in the output of state ls")
	return c
}

func newStateMove(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use: "move FUNCTION NODE", Short: "Move a function's state to another node", Args: exactArgs("FUNCTION", "NODE"),
		Long: "Move copies all buckets and queues of a function to an allowed node and makes that node their home (primary).\n" +
			"The function keeps running, and no write is lost or rejected.",
		Example: "  perigee state move shop ams-1",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.stateManager(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			began := time.Now()
			if err := moveState(cmd.Context(), p, args[0], perigee.NodeID(args[1]), newProgress(cmd.ErrOrStderr())); err != nil {
				return err
			}
			return t.printResult(cmd, struct{}{}, "moved the state of %s to %s in %.1f s\n", args[0], args[1], time.Since(began).Seconds())
		},
	}
}

// moveState moves a function's buckets and shows the progress.
func moveState(ctx context.Context, p *node.Person, function string, to perigee.NodeID, show *progressPrinter) error {
	defer show.clearPending()
	done := make(chan error, 1)
	go func() { done <- p.MoveState(ctx, function, to) }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(progressEvery):
		}
		if s, err := p.State(ctx, function); err == nil {
			on := map[perigee.NodeID]perigee.Bytes{}
			for _, k := range s.Buckets {
				if k.Role != state.KeptAside && k.Role != state.KeptNATS {
					on[k.Node] += perigee.Bytes(k.Bytes)
				}
			}
			show.showPending("%s has %s of %s", to, formatSize(on[to]), formatSize(on[s.Homes[function].Node]))
		}
	}
}

func newStatePromote(t *clusterTarget) *cobra.Command {
	var at string
	var force bool
	c := &cobra.Command{
		Use: "promote FUNCTION", Short: "Fail over a function's state to its standby", Args: exactArgs("FUNCTION"),
		Long: "Promote makes the standby the home (primary) of a function's state. Use it when the home is lost.\n" +
			"Replication is asynchronous, so the last writes may be missing. If the old home returns, its data is\n" +
			"set aside: find it with `perigee state ls` and read it with `perigee state export --id`.",
		Example: "  perigee state promote shop",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.stateManager(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if err := p.PromoteState(cmd.Context(), args[0], perigee.NodeID(at), force); err != nil {
				return err
			}
			s, err := p.State(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return t.printResult(cmd, map[string]any{"home": s.Homes[args[0]]}, "the state of %s has failed over\n", args[0])
		},
	}
	c.Flags().StringVar(&at, "at", "", "`NODE` whose copy to promote (default: the standby)")
	c.Flags().BoolVar(&force, "force", false, "promote even if the home is up or the copy is incomplete")
	return c
}
