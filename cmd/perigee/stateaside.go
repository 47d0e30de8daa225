package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

const asideCopyHelp = "`perigee status` and `perigee state ls` name each set-aside copy as NODE/COPY. A copy has all the buckets,\n" +
	"queues, databases and blobs of the function."

func newStateReinstate(t *clusterTarget) *cobra.Command {
	var revision string
	c := &cobra.Command{
		Use:   "reinstate FUNCTION NODE/COPY",
		Short: "Put set-aside state back into service",
		Args:  asideArgs,
		Long: "Reinstate replaces a function's state with a copy that was set aside, and makes that copy's node the primary.\n" +
			"Nothing is merged. The state that it replaces is set aside in turn, so you can export it or go back to it.\n" +
			"The settings and triggers of the live revision apply to the copy. To undo a restore of code and data,\nadd --revision.\n\n" +
			"A Durable Object that another cell has taken over since stays as it is there. The copy of a single cell is\n" +
			"therefore kept, so that you can export and import its objects.\n\n" + asideCopyHelp,
		Example: "  perigee state reinstate shop fra-1/df3k2x9a1b7c",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := rejectEmptyFlags(cmd, "revision"); err != nil {
				return err
			}
			p, err := t.stateManager(cmd.Context(), args[0])
			if err != nil {
				return err
			}

			node, id, _ := strings.Cut(args[1], "/")
			warnOfShorterTTLs(cmd, p, args[0], id, perigee.RevisionID(revision))
			effects, err := revisionOpenings(cmd.Context(), p, args[0], perigee.RevisionID(revision))
			if err != nil {
				return err
			}
			effects.warnings = append(effects.warnings, fmt.Sprintf("the copy %s replaces all data of %s, and the writes that it lacks are set aside", args[1], args[0]))
			if err := effects.confirm(cmd); err != nil {
				return err
			}

			if revision == "" {
				err = p.ReinstateState(cmd.Context(), args[0], perigee.NodeID(node), id)
			} else {
				err = t.forRestore(cmd, p).Reinstate(cmd.Context(), args[0], admin.ReplacedState{Node: perigee.NodeID(node), Copy: id}, perigee.RevisionID(revision))
			}
			if err != nil {
				return err
			}

			var notes string
			if fn, _, err := p.Function(cmd.Context(), withoutCell(args[0])); err == nil { // the function may have been removed
				notes = restoredWorkflowNotes(&fn.Live.Manifest)
			}
			err = t.printResult(cmd, map[string]string{"primary": node}, "reinstated the state of %s on %s; the state that it replaces is set aside\n%s", args[0], node, notes)
			if err == nil {
				t.reportReplication(cmd, p, args[0], "", settleTimeout)
			}
			return err
		},
	}

	c.Flags().StringVar(&revision, "revision", "", "make this `REVISION` live in the same step, so that no other one runs on the data")
	addAllowAccessFlag(c)
	return c
}

// warnOfShorterTTLs names the buckets of a set-aside copy whose values expire sooner with a revision, or else the live one.
func warnOfShorterTTLs(cmd *cobra.Command, p *admin.UserClient, function, copyID string, revision perigee.RevisionID) {
	fn, _, errFunction := p.Function(cmd.Context(), function)
	s, err := p.State(cmd.Context(), function)
	if err != nil || errFunction != nil { // the node keeps such a copy in any case
		return
	}
	rev := fn.Live
	for _, kept := range fn.Kept {
		if kept.ID == revision {
			rev = kept
		}
	}
	for _, k := range s.Buckets {
		if k.Copy == copyID && k.Keys > 0 && group.ShortensTTL(&rev.Manifest, k.Bucket, k.Limits.Age) {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: revision %s gives the bucket %s a shorter ttl than it has in the copy, so its older values expire immediately: "+
				"to keep them, reinstate the copy with the --revision that `perigee status` names, or after you deploy a longer ttl\n", rev.ID, k.Bucket)
		}
	}
}

func newStateDiscard(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "discard FUNCTION NODE/COPY",
		Short: "Delete set-aside state",
		Args:  asideArgs,
		Long: "Discard deletes a copy of a function's state that was set aside. This cannot be undone, so first save the\n" +
			"writes that you need with `perigee state export --id`. The state in service is not affected.\n\n" + asideCopyHelp,
		Example: "  perigee state discard shop fra-1/df3k2x9a1b7c",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			node, id, _ := strings.Cut(args[1], "/")
			if err := confirmOutage(cmd, fmt.Sprintf("deleting the set-aside copy %s of %s cannot be undone, and it may have writes that no other copy has", args[1], args[0])); err != nil {
				return err
			}
			if err := p.DiscardState(cmd.Context(), args[0], perigee.NodeID(node), id); err != nil {
				return err
			}
			return t.printResult(cmd, struct{}{}, "deleted the set-aside state of %s on %s\n", args[0], node)
		}),
	}
}

func asideArgs(_ *cobra.Command, args []string) error {
	if node, id, _ := strings.Cut(args[1], "/"); node == "" || id == "" {
		return usageErrorf("invalid copy %q: expected NODE/COPY as in `perigee state ls %s`", args[1], args[0])
	}
	return nil
}
