package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/pipeline"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/lang/engine"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/state"
)

// recordVisibilityTimeout is how long a new record may take to appear in the View of the node that wrote it.
const recordVisibilityTimeout = 2 * time.Second

func newDeploy(t *clusterTarget) *cobra.Command {
	var until string
	var timeout time.Duration
	var opt admin.DeployOptions
	var split *splitFlags
	var noBuild, dry bool
	var name string
	var ttl previewTTLFlag
	c := &cobra.Command{
		Use: "deploy [DIR|FILE]", Short: "Deploy a directory or source file", Args: maxArgs(1),
		Long: "Deploy runs the manifest's build command, validates the function and uploads a revision signed with\n" +
			"your key. One node compiles it and another stores a copy before it goes live. The command then waits\n" +
			"until the planned replicas are warm, which means loaded and ready to serve.\n\n" +
			"If the function has state, deploy waits up to five more seconds for the replicas of the state, then prints\n" +
			"the guarantee that holds for writes and their latency.\n\n" +
			"The exit status is 1 if the revision does not go live, is not warm in time, or claims a route that\n" +
			"belongs to another function.\n\n" +
			"With --env, deploy creates or updates an environment such as staging: the function NAME-ENV, with its own\n" +
			"routes, variables, secrets and state. With --preview, it deploys an environment for a branch, which the\n" +
			"cluster removes when it expires. Put DIR before --preview.\n\n" +
			"With --name, the function gets another name but keeps all of the manifest's settings. If another function\n" +
			"already serves one of the manifest's routes, it uses its default host instead.",
		Example: "  perigee deploy\n" +
			"  perigee deploy app.ts\n" +
			"  perigee deploy main:app                      # a Python module and its application\n" +
			"  perigee deploy --dry-run\n" +
			"  perigee deploy hello/ --no-build --wait 5m\n" +
			"  perigee deploy --split 10                    # send 10% of clients to the new revision\n" +
			"  perigee deploy --env staging\n" +
			"  perigee deploy --preview --ttl 3d            # a preview of the current branch\n" +
			"  perigee deploy --wait fra                    # wait only for Frankfurt\n" +
			"  perigee deploy --if-revision 3f9a1b2c4d5e    # fail if another revision is live",
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, dir := cmd.Context(), pathArgOrDot(args)
			wait, err := parseWaitFlag(until, timeout)
			if err != nil {
				return err
			}
			if err := checkDeployOptions(&opt); err != nil {
				return err
			}
			if err := split.setDeployOptions(cmd, &opt); err != nil {
				return err
			}
			if err := t.applyPreviewOptions(ttl, &opt); err != nil {
				return err
			}
			options := t.projectOptions(name)
			if dry {
				return runDeployDryRun(t, cmd, dir, options, !noBuild)
			}
			if _, err := loadProject(dir, options); err != nil { // fail early, before connecting to the cluster
				return err
			}
			p, err := t.signingClient(ctx)
			if err != nil {
				return err
			}
			// Report problems before the build, which can take minutes.
			m, live, plan, err := planDeploy(ctx, p, opt, dir, options, cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			if err := checkKeyScope(ctx, p, m.Name); err != nil {
				return err
			}
			if err := checkSameEnvironment(m, live, opt); err != nil {
				return err
			}
			printNotInherited(cmd.ErrOrStderr(), dir, name, m)
			if isNamedAfterFile(dir) && name == "" && live != nil && m.Environment.Name == "" {
				if err := checkDeploySource(p.Cluster, m.Name, dir); err != nil {
					return err
				}
			}
			if err := checkSplitDeploy(ctx, p, opt, m.Name, live); err != nil {
				return err
			}
			if err := checkSatisfiable(plan); err != nil {
				return err
			}
			if err := checkSecrets(ctx, p, m, dir); err != nil {
				return err
			}
			if options.Environment.Name == "" {
				options.Name = m.Name // a build may generate a configuration with another name
			}
			built, archive, err := pipeline.Build(ctx, dir, options, !noBuild, cmd.ErrOrStderr())
			if errors.As(err, new(*exec.ExitError)) {
				return fmt.Errorf("%w: fix the build, or skip it with --no-build", err)
			}
			if err != nil {
				return err
			}
			if built.Manifest.Name != m.Name {
				return fmt.Errorf("the build changed the function's name from %s to %s: set name in perigee.toml", m.Name, built.Manifest.Name)
			}
			if name != "" && m.Environment.Name == "" {
				if err := moveRoutesToDefaultHost(ctx, p, built.Manifest, dir, cmd.ErrOrStderr()); err != nil {
					return err
				}
			}
			d, status, err := deployAndWait(ctx, p, opt, built.Manifest, archive, wait, display.NewProgress(cmd.ErrOrStderr()))
			if err != nil {
				return err
			}
			if isNamedAfterFile(dir) {
				if err := recordDeploySource(p.Cluster, m.Name, dir); err != nil {
					return err
				}
			}
			var replication *state.Replication
			if status.Live.Manifest.KeepsState() && !rolloutStopped(status, status.Live.ID) {
				if replication, err = awaitReplication(ctx, p, status.Live, min(wait.timeout, settleTimeout), display.NewProgress(cmd.ErrOrStderr())); err != nil {
					fmt.Fprintf(cmd.ErrOrStderr(), "warning: the replication of its state is unknown: %v\n", err)
				}
			}
			if err := reportDeploy(t, cmd, d, status, replication, wait); err != nil {
				return err
			}
			printMissingDNSRecords(cmd.Context(), cmd.ErrOrStderr(), p, functionHosts(status))
			return nil
		},
	}
	f := c.Flags()
	f.StringVar(&until, "wait", "all", "`REPLICAS` to wait for: all, a region, a group or a number; 0 does not wait, and a duration sets the timeout")
	f.DurationVar(&timeout, "timeout", time.Minute, "maximum `DURATION` to wait for replicas")
	addDeployOptionFlags(c, &opt)
	split = addSplitFlags(c)
	f.StringVar(&name, "name", "", "deploy under this `NAME` instead of the manifest's")
	f.Var(&ttl, "ttl", "with --preview, the `DURATION` after this deploy at which the preview expires (default 7d)")
	f.BoolVar(&noBuild, "no-build", false, "skip the manifest's build command")
	f.BoolVar(&dry, "dry-run", false, "build the function and list the files that would be sent, without contacting a cluster")
	return c
}

// deployAndWait deploys a function and polls until the requested replicas are warm or the wait times out.
func deployAndWait(ctx context.Context, p *admin.Person, opt admin.DeployOptions, m *perigee.Manifest, archive *bundle.Archive, wait replicaWaitCondition, show *display.Progress) (admin.Deployed, *admin.FunctionStatus, error) {
	defer show.ClearPending()
	body := archive.Open()
	defer body.Close()
	if e := engine.Find(m.Engine); e != nil {
		opt.Engine = e.Component
	}
	show.ShowPending("sending %s (%s), to be checked and compiled", m.Name, display.Size(perigee.Bytes(archive.Size)))
	d, err := p.DeployWith(ctx, opt, m, archive.Digest, perigee.Bytes(archive.Size), body, func(e admin.DeployEvent) {
		switch e.Step {
		case admin.StepAdmitted:
			show.PrintStep("checked, compiled and stored on %s", e.Node)
		case admin.StepAnswered:
			warning := ""
			if e.Failed {
				warning = "warning: "
			}
			show.PrintStep("%sprobed on %s: %s", warning, e.Node, e.Detail)
		case admin.StepCopied:
			show.PrintStep("copied to %s", e.Node)
		case admin.StepWaiting:
			show.PrintStep("%s cannot accept the bundle now: %s", e.Node, e.Detail)
		}
	})
	if err != nil {
		return d, nil, err
	}
	if d.Changed {
		show.PrintStep("recorded on %s", display.List(d.Stored))
	} else if opt.Split == nil {
		show.PrintStep("revision %s is live already: nothing to do", d.Revision)
	} else {
		show.PrintStep("revision %s is deployed already: nothing to do", d.Revision)
	}
	if opt.Split != nil {
		s, err := awaitSplit(ctx, p, m.Name, d.Revision, wait, show)
		return d, s, err
	}
	for start := time.Now(); ; {
		s, _, err := p.Function(ctx, m.Name)
		if err != nil {
			return d, nil, err
		}
		if rolloutStopped(s, d.Revision) {
			return d, s, nil
		}
		live, waited := s.Live.ID == d.Revision, time.Since(start)
		if live && (wait.satisfied(s) || waited >= wait.timeout) || waited >= max(wait.timeout, recordVisibilityTimeout) {
			return d, s, nil
		}
		show.ShowPending("warm on %s", formatReplicaReadiness(s))
		select {
		case <-ctx.Done():
			return d, nil, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// rolloutStopped reports whether the rollout of a revision ended before it ran everywhere.
func rolloutStopped(s *admin.FunctionStatus, id perigee.RevisionID) bool {
	return s.Rollout != nil && s.Rollout.Stage == placement.StageStopped && s.Rollout.Live == id
}

// formatReplicaReadiness summarizes the replicas, for example "2 of 3: waiting for syd-1".
func formatReplicaReadiness(s *admin.FunctionStatus) string {
	var missing []string
	warm, wanted, cold := 0, 0, 0
	for _, h := range s.Holders {
		switch h.Wanted {
		case perigee.Warm:
			wanted++
			if h.Warmth == perigee.Warm {
				warm++
			}
		case perigee.Held:
			cold++
		}
		if h.Warmth < h.Wanted {
			missing = append(missing, string(h.Node))
		}
	}
	text := fmt.Sprintf("%d of %d", warm, wanted)
	if cold > 0 {
		text += fmt.Sprintf(", stored but not loaded on %d more", cold)
	}
	if len(missing) > 0 {
		text += ": waiting for " + strings.Join(missing, ", ")
	}
	return text
}

// reportDeploy prints the result. It returns an error if the revision is not live, not warm or not reachable.
func reportDeploy(t *clusterTarget, cmd *cobra.Command, d admin.Deployed, s *admin.FunctionStatus, replication *state.Replication, wait replicaWaitCondition) error {
	if s.SplitStatus != nil && s.SplitStatus.Candidate == d.Revision {
		return reportSplitDeploy(t, cmd, d, s, wait)
	}
	if t.jsonOutput {
		if err := printJSON(cmd.OutOrStdout(), struct {
			admin.Deployed
			Function    *admin.FunctionStatus `json:"function"`
			Ready       bool                  `json:"ready"`
			Replication *state.Replication    `json:"replication,omitempty"`
		}{d, s, s.Ready(), replication}); err != nil {
			return err
		}
	} else {
		w := cmd.OutOrStdout()
		how := "is live, warm on " + formatReplicaReadiness(s)
		if rolloutStopped(s, d.Revision) {
			how = "is recorded but is not serving"
		}
		fmt.Fprintf(w, "%s: revision %s %s\n", s.Name, d.Revision, how)
		for _, u := range s.URLs {
			fmt.Fprintf(w, "  %s\n", u)
		}
		printPrivateAccess(w, &s.Live.Manifest)
		printPrivateHint(cmd.ErrOrStderr(), &s.Live.Manifest)
		if !s.Expires.IsZero() {
			fmt.Fprintf(w, "the preview expires at %s unless you deploy it again\n", formatExpiry(s.Expires))
		}
		if replication != nil {
			printReplication(w, s.Name, replication)
			if replication.Warning != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s\n", replication.Warning)
			}
		}
		if s.Placement != nil {
			fmt.Fprintf(w, "its placement override stays in effect: perigee placement show %s\n", s.Name)
		}
		if len(s.URLs) > 0 {
			fmt.Fprintf(w, "try it from here: perigee invoke %s\n", s.Name)
		}
	}
	var problems []string
	if s.Live.ID != d.Revision {
		problems = append(problems, fmt.Sprintf("revision %s of key %s was deployed at the same time and won: deploy again to replace it", s.Live.ID, s.Live.Author))
	} else if rolloutStopped(s, d.Revision) {
		problems = append(problems, fmt.Sprintf("the rollout %s; `perigee logs %s` has details; fix the problem and deploy "+
			"again, or run it anyway with `perigee promote %s %s --rollout all`", s.Rollout.Text(), s.Name, s.Name, d.Revision))
	} else if !wait.satisfied(s) && wait.timeout > 0 {
		problems = append(problems, fmt.Sprintf("not warm %s after %v (%s): the rollout continues in the background, and "+
			"`perigee show %s` shows the progress", wait, wait.timeout, formatReplicaReadiness(s), s.Name))
	}
	for _, r := range s.Contested {
		problems = append(problems, fmt.Sprintf("%s%s belongs to function %s, which claimed it first: choose another host or path", r.Route.Host, r.Route.Path, r.Owner))
	}
	if len(problems) > 0 {
		return errors.New(s.Name + ": " + strings.Join(problems, "; "))
	}
	return nil
}
