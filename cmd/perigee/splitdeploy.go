package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// percentFlag is a flag whose value is a percentage, with or without the percent sign.
type percentFlag struct {
	value float64
	given bool
}

// Set parses the value.
func (p *percentFlag) Set(s string) error {
	v, err := strconv.ParseFloat(strings.TrimSpace(strings.TrimSuffix(s, "%")), 64)
	if err != nil || !(v >= 0 && v <= 100) {
		return errors.New("use a percentage from 0 to 100, like 10 or 0.5")
	}
	p.value, p.given = v, true
	return nil
}

// String returns the value, or "" if none was given.
func (p *percentFlag) String() string {
	if !p.given {
		return ""
	}
	return strconv.FormatFloat(p.value, 'f', -1, 64)
}

// Type names the kind of value.
func (*percentFlag) Type() string { return "percent" }

// splitFlags holds the settings of a traffic split, as given to `perigee deploy` or `perigee split`.
type splitFlags struct {
	percent, maxErrors percentFlag
	regions            []string
	key                string
}

// addSplitFlags adds the flags with which `perigee deploy` starts a split.
func addSplitFlags(c *cobra.Command) *splitFlags {
	f := &splitFlags{}
	c.Flags().Var(&f.percent, "split", "send only this `PERCENT` of clients to the new revision; see perigee split")
	f.addOptions(c)
	return f
}

// addOptions adds the flags for everything except the percentage.
func (f *splitFlags) addOptions(c *cobra.Command) {
	c.Flags().StringSliceVar(&f.regions, "split-regions", nil, "split only the clients that connect in these `REGIONS` or groups of regions (default all)")
	c.Flags().StringVar(&f.key, "split-key", "", "`KEY` that identifies a client in a split: ip, header:NAME or cookie:NAME (default ip)")
	c.Flags().Var(&f.maxErrors, "max-errors", fmt.Sprintf("roll a split back if the new revision's error rate exceeds the live one's by more than `PERCENT` points (default %d)", perigee.DefaultSplitMaxErrors))
}

func (f *splitFlags) anyOptionGiven(cmd *cobra.Command) bool {
	return slices.ContainsFunc([]string{"split-regions", "split-key", "max-errors"}, cmd.Flags().Changed)
}

// apply copies the values of the flags that were given to s.
func (f *splitFlags) apply(cmd *cobra.Command, s *perigee.SplitSettings) {
	if f.percent.given {
		s.Percent = f.percent.value
	}
	if f.maxErrors.given {
		s.MaxErrors = f.maxErrors.value
	}
	if cmd.Flags().Changed("split-key") {
		s.Key = f.key
		if strings.EqualFold(f.key, "ip") {
			s.Key = ""
		}
	}
	if cmd.Flags().Changed("split-regions") {
		s.Regions = nil
		for _, region := range f.regions {
			s.Regions = append(s.Regions, strings.ToLower(strings.TrimSpace(region)))
		}
		if slices.Equal(s.Regions, []string{"all"}) {
			s.Regions = nil
		}
	}
}

// check validates the flags as far as that is possible without a cluster.
func (f *splitFlags) check(cmd *cobra.Command) error {
	var s perigee.SplitSettings
	f.apply(cmd, &s)
	if err := s.Check(); err != nil {
		return usageError{err}
	}
	return nil
}

// setDeployOptions validates the flags of `perigee deploy`, and sets opt.Split if they ask for a split.
func (f *splitFlags) setDeployOptions(cmd *cobra.Command, opt *admin.DeployOptions) error {
	switch {
	case !f.percent.given && f.anyOptionGiven(cmd):
		return usageErrorf("--split-regions, --split-key and --max-errors need --split PERCENT")
	case !f.percent.given:
		return nil
	case opt.Rollout != "" || opt.Placement != "":
		return usageErrorf("--split cannot be combined with --rollout all or --placement: the new revision is always tested first, and runs where the live one does")
	}
	opt.Split = &perigee.SplitSettings{MaxErrors: perigee.DefaultSplitMaxErrors}
	f.apply(cmd, opt.Split)
	return f.check(cmd)
}

// checkSplitDeploy reports, before the build, why a deploy cannot start the split that opt asks for.
func checkSplitDeploy(ctx context.Context, p *admin.UserClient, opt admin.DeployOptions, name string, live *admin.FunctionStatus) error {
	if opt.Split == nil {
		return nil
	}
	if err := p.CheckSplit(ctx, live, opt.Split); err != nil {
		return fmt.Errorf("deploy %s: nothing was changed: %w", name, err)
	}
	return nil
}

// reportSplitDeploy prints the result of a deploy that started a split. It returns an error if the split is not running.
func reportSplitDeploy(t *clusterTarget, cmd *cobra.Command, d admin.Deployed, f *admin.FunctionStatus, wait remote.WaitCondition) error {
	s, w := f.SplitStatus, cmd.OutOrStdout()
	if t.jsonOutput {
		if err := printJSON(w, struct {
			admin.Deployed
			Function *admin.FunctionStatus `json:"function"`
			Ready    bool                  `json:"ready"`
		}{d, f, s.Running() && f.Ready()}); err != nil {
			return err
		}
	} else {
		fmt.Fprintf(w, "%s: %s\n", f.Name, s.Text())
		for _, u := range f.URLs {
			fmt.Fprintf(w, "  %s\n", u)
		}
		if s.State != placement.SplitRolledBack {
			printSplitRule(w, s)
			fmt.Fprintf(w, "watch it with `perigee split %[1]s`, finish with `perigee promote %[1]s`, or abort with `perigee rollback %[1]s`\n", f.Name)
		}
	}
	switch {
	case s.State == placement.SplitRolledBack:
		return errSplitRolledBack(f.Name, s)
	case wait.Timeout > 0 && !(s.Running() && wait.Satisfied(f)):
		return fmt.Errorf("%s: revision %s is not ready %s after %v (warm on %s): the split stays in place, and `perigee split %s` shows its state",
			f.Name, s.Candidate, wait, wait.Timeout, remote.ReplicaReadiness(f), f.Name)
	}
	return nil
}
