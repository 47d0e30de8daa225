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

func newState(t *target) *cobra.Command {
	return group("state", "What functions keep: where it is, and what is in it",
		newStateLs(t), newStateGet(t), newStatePut(t), newStateRm(t), newStateExport(t), newStateImport(t), newStateMove(t), newStatePromote(t))
}

func newStateLs(t *target) *cobra.Command {
	return &cobra.Command{
		Use: "ls [FUNCTION [BUCKET [PREFIX]]]", Short: "List buckets and where they are, or the keys of one", Args: atMost(3),
		Long: "Ls lists the buckets of all functions, or of one, on every node: at their home, where they are written, and\n" +
			"copies. Buckets that lost against a promotion are \"set aside\" with what they had taken since; \"removed\" ones,\n" +
			"which no manifest declares any more, stay for 30 days: declare them again to have them back.\n" +
			"With a bucket it lists that one's keys, the latest written last.",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.person(cmd.Context())
			if err != nil {
				return err
			}
			if len(args) > 1 {
				return t.listKeys(cmd, p, args)
			}
			s, err := p.State(cmd.Context(), strings.Join(args, ""))
			if err != nil {
				return err
			}
			out := newTable("FUNCTION", "BUCKET", "NODE", "WHAT", "KEYS", "SIZE", "SINCE", "ID")
			out.none = "no function keeps anything yet"
			for _, k := range s.Buckets {
				what := k.Role
				if !k.Until.IsZero() {
					what += ", deleted on " + k.Until.Format(time.DateOnly)
				}
				on, since := string(k.Node), age(k.Since)
				if k.Role == state.KeptNATS {
					on, since = "-", "-"
				}
				out.row(k.Function, k.Bucket, on, what, strconv.Itoa(k.Keys), size(perigee.Bytes(k.Bytes)), since, k.ID)
			}
			if err := t.print(cmd, s, out); err != nil || t.json {
				return err
			}
			for name, h := range s.Homes {
				if h.Trouble != "" {
					fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s\n", name, h.Trouble)
				}
			}
			if s.NATS != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "what is in NATS is not counted: %s\n", s.NATS)
			}
			for id, why := range s.Missing {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s is not in the list: %s\n", id, why)
			}
			return nil
		},
	}
}

func (t *target) listKeys(cmd *cobra.Command, p *node.Person, args []string) error {
	prefix := ""
	if len(args) > 2 {
		prefix = args[2]
	}
	out, all := newTable("KEY", "SIZE", "AGE", "ETAG"), []state.Listed{}
	out.none = "no such keys"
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
			out.row(strconv.Quote(k.Key), strconv.Itoa(k.Size), age(k.Modified), k.ETag)
		}
		all = append(all, page.Keys...)
		if from = page.Next; from == "" {
			return t.print(cmd, all, out)
		}
	}
}

// keyRequest is a request about a key, as a guest makes it.
func keyRequest(method, key, query string, value io.Reader) *http.Request {
	r, _ := http.NewRequest(method, "http://bucket/", value) // constants make no error
	r.URL.Path, r.URL.RawQuery = "/"+key, query
	return r
}

// reachBucket finds out whether values may go to a bucket through the node that is asked, before that gets any.
func reachBucket(ctx context.Context, p *node.Person, function, bucket string) error {
	resp, err := p.Bucket(ctx, function, bucket, keyRequest(http.MethodGet, "", "limit=1", nil))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func newStateGet(t *target) *cobra.Command {
	return &cobra.Command{
		Use: "get FUNCTION BUCKET KEY", Short: "Print the value of a key", Args: exactly("FUNCTION", "BUCKET", "KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.person(cmd.Context())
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

func newStatePut(t *target) *cobra.Command {
	var kind string
	c := &cobra.Command{
		Use: "put FUNCTION BUCKET KEY [VALUE]", Short: "Give a key a value, from standard input if none is named", Args: cobra.RangeArgs(3, 4),
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.person(cmd.Context())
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
			return t.say(cmd, map[string]string{"etag": resp.Header.Get("Etag")}, "%s is written, %s\n", args[2], resp.Header.Get("Etag"))
		},
	}
	c.Flags().StringVar(&kind, "type", "", "media `TYPE` of the value")
	return c
}

func newStateRm(t *target) *cobra.Command {
	return &cobra.Command{
		Use: "rm FUNCTION BUCKET KEY", Short: "Remove a key", Args: exactly("FUNCTION", "BUCKET", "KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.person(cmd.Context())
			if err != nil {
				return err
			}
			resp, err := p.Bucket(cmd.Context(), args[0], args[1], keyRequest(http.MethodDelete, args[2], "", nil))
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			return t.say(cmd, struct{}{}, "%s is removed\n", args[2])
		},
	}
}

func newStateExport(t *target) *cobra.Command {
	var id string
	c := &cobra.Command{
		Use: "export FUNCTION BUCKET", Short: "Print all keys and values, a line of JSON for each", Args: exactly("FUNCTION", "BUCKET"),
		Long: "Export prints what a bucket has at its home. --id takes any bucket that `perigee state ls` lists, such as one\n" +
			"that was set aside.",
		Example: "  perigee state export shop carts > carts.jsonl",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.person(cmd.Context())
			if err != nil {
				return err
			}
			s, err := p.State(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if id == "" { // beside a bucket in NATS, the one that it replaced may still be there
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
			return fmt.Errorf("no node that answers has this bucket: `perigee state ls %s` lists them", args[0])
		},
	}
	c.Flags().StringVar(&id, "id", "", "the bucket with this `ID`, whatever it is")
	return c
}

func newStateMove(t *target) *cobra.Command {
	return &cobra.Command{
		Use: "move FUNCTION NODE", Short: "Have another node be the home of a function's state", Args: exactly("FUNCTION", "NODE"),
		Long: "Move copies all buckets of a function to a node that its placement allows, while they are used, and makes it\n" +
			"their home. No write is lost or refused.",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.person(cmd.Context())
			if err != nil {
				return err
			}
			began := time.Now()
			if err := moveState(cmd.Context(), p, args[0], perigee.NodeID(args[1]), newProgress(cmd.ErrOrStderr())); err != nil {
				return err
			}
			return t.say(cmd, struct{}{}, "the state of %s is on %s, after %.1f s\n", args[0], args[1], time.Since(began).Seconds())
		},
	}
}

// moveState moves the state of a function, and shows how far the copy is.
func moveState(ctx context.Context, p *node.Person, function string, to perigee.NodeID, show *progress) error {
	defer show.end()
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
			show.pending("%s has %s of %s", to, size(on[to]), size(on[s.Homes[function].Node]))
		}
	}
}

func newStatePromote(t *target) *cobra.Command {
	var at string
	var force bool
	c := &cobra.Command{
		Use: "promote FUNCTION", Short: "Make the copy count, when the home of a function's state is gone", Args: exactly("FUNCTION"),
		Long: "Promote makes the node with the copy the home of a function's state. The last writes before the home went\n" +
			"may be missing in it. What the old home has is set aside when it is back, with all that it took meanwhile: see\n" +
			"`perigee state ls`, and `perigee state export --id`.",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := t.person(cmd.Context())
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
			return t.say(cmd, map[string]any{"home": s.Homes[args[0]]}, "the copy of the state of %s counts now\n", args[0])
		},
	}
	c.Flags().StringVar(&at, "at", "", "`NODE` whose copy it is; without it, the standby's")
	c.Flags().BoolVar(&force, "force", false, "also while the home is there, or with a part of a copy")
	return c
}
