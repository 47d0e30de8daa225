package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

func newPromote(t *clusterTarget) *cobra.Command {
	var opt admin.DeployOptions
	c := &cobra.Command{
		Use:   "promote FUNCTION [REVISION]",
		Short: "Make an existing revision live, or finish a traffic split",
		Long: "Promote makes a revision listed by `perigee show` live, and resolves conflicts between concurrent\n" +
			"deploys. The current hard placement rules (residency, pin, forbid and callers) stay in effect. Use\n" +
			"--placement manifest to restore the rules that the revision was deployed with.\n\n" +
			openingsHelp +
			"Without REVISION, promote finishes a traffic split by making its candidate live.",
		Example: "  perigee promote shop 3f9a1b2c4d5e\n  perigee promote shop",
		RunE: func(cmd *cobra.Command, args []string) error {
			return switchRevision(t, cmd, args[0], &opt, func(p *admin.UserClient) (admin.Deployed, error) {
				if len(args) == 1 {
					return p.FinishSplit(cmd.Context(), args[0], opt)
				}
				return p.Promote(cmd.Context(), args[0], perigee.RevisionID(args[1]), opt)
			})
		},
	}
	addSwitchFlags(c, &opt)
	return c
}

func newRollback(t *clusterTarget) *cobra.Command {
	var opt admin.DeployOptions
	c := &cobra.Command{
		Use:   "rollback FUNCTION",
		Short: "Roll back to the previous revision, or abort a traffic split",
		Long: "Rollback makes the previously serving revision live. Replicas keep two earlier revisions, and\n" +
			"the last good one. Use `perigee promote` to choose a specific revision.\n\n" +
			openingsHelp +
			"If the function has a traffic split, rollback only ends the split, and the live revision stays live.\n\n" +
			"The current hard placement rules (residency, pin, forbid and callers) stay in effect. Use\n" +
			"--placement manifest to restore the rules that the revision was deployed with.",
		Example: "  perigee rollback shop",
		RunE: func(cmd *cobra.Command, args []string) error {
			return switchRevision(t, cmd, args[0], &opt, func(p *admin.UserClient) (admin.Deployed, error) {
				return p.Rollback(cmd.Context(), args[0], opt)
			})
		},
	}
	addSwitchFlags(c, &opt)
	return c
}

// addSwitchFlags adds the flags of the commands that call switchRevision.
func addSwitchFlags(c *cobra.Command, opt *admin.DeployOptions) {
	addDeployOptionFlags(c, opt)
	c.Flags().Duration("timeout", time.Minute, "maximum `DURATION` to wait until the revision serves; 0 does not wait")
}

// addDeployOptionFlags adds the flags shared by deploy, promote and rollback.
func addDeployOptionFlags(c *cobra.Command, opt *admin.DeployOptions) {
	f := c.Flags()
	f.StringVar((*string)(&opt.If), "if-revision", "", "proceed only if this `REVISION` is live; \"none\" requires that the function does not exist")
	addPlacementFlag(c, opt)
	addAllowAccessFlag(c)
	f.StringVar(&opt.Rollout, "rollout", rolloutStaged, "rollout `MODE`: staged (a canary node, its region, then all) or all (every node, even where it failed)")
}

// addPlacementFlag adds the flag that decides whether a placement override is kept.
func addPlacementFlag(c *cobra.Command, opt *admin.DeployOptions) {
	c.Flags().StringVar(&opt.Placement, "placement", "", "`SOURCE` of the placement if the two differ: keep (the current rules) or manifest")
}

const rolloutStaged = "staged"

// checkDeployOptions validates and normalizes the flags from addDeployOptionFlags.
func checkDeployOptions(opt *admin.DeployOptions) error {
	switch opt.Placement {
	case "", admin.PlacementKeep, admin.PlacementManifest:
	default:
		return usageErrorf("--placement %q: use keep or manifest", opt.Placement)
	}
	switch opt.Rollout {
	case rolloutStaged:
		opt.Rollout = ""
	case "", placement.RolloutAll:
	default:
		return usageErrorf("--rollout %q: use staged or all", opt.Rollout)
	}
	return nil
}

// switchRevision makes another revision live, waits until it serves, and prints the result.
func switchRevision(t *clusterTarget, cmd *cobra.Command, name string, opt *admin.DeployOptions, change func(p *admin.UserClient) (admin.Deployed, error)) error {
	if err := checkDeployOptions(opt); err != nil {
		return err
	}
	p, err := t.signingClient(cmd.Context())
	if err != nil {
		return err
	}
	opt.Confirm = func(next *perigee.Manifest) error {
		if next.Container != nil {
			printHints(cmd.ErrOrStderr(), fileWarnings(cmd.Context(), p, name)) // the switch is about to erase them
		}
		printSharedHosts(cmd.Context(), cmd.ErrOrStderr(), p, next)
		return confirmSwitch(cmd, p, *opt, next)
	}
	d, err := change(p)
	if err != nil {
		return err
	}
	timeout, err := cmd.Flags().GetDuration("timeout")
	if err != nil {
		return err
	}
	if err := awaitServing(cmd, p, name, d.Revision, timeout); err != nil {
		return fmt.Errorf("%s: revision %s is recorded, but: %w", name, d.Revision, err)
	}
	if !d.Changed {
		return t.printResult(cmd, d, "%s: revision %s is live already, and there are no conflicts\n", name, d.Revision)
	}
	if err := t.printResult(cmd, d, "%s: revision %s is live; change recorded on %s\n", name, d.Revision, display.List(d.Stored)); err != nil {
		return err
	}
	t.reportReplication(cmd, p, name, d.Revision, settleTimeout)
	return nil
}

// awaitServing waits until a revision that was made live serves on one replica, and returns the result of checkServing.
func awaitServing(cmd *cobra.Command, p *admin.UserClient, name string, id perigee.RevisionID, timeout time.Duration) error {
	wait := remote.WaitCondition{MinReplicas: 1, Timeout: timeout} // an unreachable replica must not hold up a rollback
	s, err := remote.AwaitRevision(cmd.Context(), p, name, id, wait, display.NewProgress(cmd.ErrOrStderr()))
	if err != nil {
		return err
	}
	if s.RulesChanged && timeout > 0 {
		warnOfLeftovers(cmd.Context(), cmd.ErrOrStderr(), p, name, s.Plan.Verdicts)
	}
	return checkServing(s, id, wait)
}

// printRevisions lists a function's revisions, newest first, and any conflicts.
func printRevisions(cmd *cobra.Command, f *admin.FunctionStatus) error {
	w := cmd.OutOrStdout()
	out := display.NewTable("REVISION", "STATE", "AGE", "DEPLOYED BY", "STORED ON", "CHANGE")
	for _, r := range f.Revisions {
		note := (&perigee.Revision{Commit: r.Commit, Message: r.Message}).Note()
		out.AddRow(string(r.ID), r.State, display.Age(r.Created), formatAuthor(f, r.Author), display.List(r.Nodes), cmp.Or(note, "-"))
	}
	if err := out.Write(w); err != nil {
		return err
	}
	if f.Rollout != nil {
		fmt.Fprintf(w, "rollout of %s: %s\n", f.Rollout.Live, f.Rollout.Text())
	}
	if s := f.SplitStatus; s != nil {
		fmt.Fprintf(w, "traffic split: %s\n", s.Text())
	}
	printPauses(w, f)
	for _, c := range f.Conflicts {
		what := "deployed revision " + string(c.Revision)
		if c.Revision == "" {
			what = "removed it"
		}
		fmt.Fprintf(w, "conflict: key %s %s %s ago, at the same time as the deploy of the live revision\n", formatAuthor(f, c.Author), what, display.Age(c.Created))
	}
	if len(f.Conflicts) > 0 {
		fmt.Fprintf(w, "resolve the conflict with `perigee promote %s REVISION`, or deploy again\n", f.Name)
	}
	for _, r := range f.Contested {
		fmt.Fprintf(w, "route conflict: %s%s belongs to function %s, which claimed it first\n", r.Route.Host, r.Route.Path, r.Owner)
	}
	return nil
}
