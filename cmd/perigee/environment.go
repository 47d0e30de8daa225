package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// currentBranchArg is the value of --preview that selects the current branch. Git forbids it as a branch name.
const currentBranchArg = "HEAD"

// addEnvironmentFlags adds --env and --preview to every command below c that names a function or a project. A command
// whose first argument is FUNCTION receives the name of the environment's function, so it needs no code for
// environments. A command that loads a project passes clusterTarget.environment to package project.
func addEnvironmentFlags(t *clusterTarget, c *cobra.Command) {
	for _, sub := range c.Commands() {
		if sub.Name() != "preview" {
			addEnvironmentFlags(t, sub)
		}
	}

	_, operands, _ := strings.Cut(c.Use, " ")
	operands = strings.TrimPrefix(operands, "[")
	takesProject := strings.HasPrefix(operands, "DIR")
	functionFlag := c.Flags().Lookup("function")
	if functionFlag != nil && functionFlag.Value.Type() != "string" {
		functionFlag = nil
	}
	if !takesProject && !strings.HasPrefix(operands, "FUNCTION") && functionFlag == nil {
		return
	}

	c.Flags().String("env", "", "use the environment with this `NAME`, such as staging, instead of production")
	if c.Name() != "dev" {
		c.Flags().String("preview", "", "use the preview of this `BRANCH`; without a value, of the current Git or CI branch")
	}

	run := c.RunE
	c.RunE = func(cmd *cobra.Command, args []string) (err error) {
		dir := "."
		if f := cmd.Flags().Lookup("dir"); f != nil {
			dir = cmp.Or(f.Value.String(), dir)
		} else if takesProject && exists(pathArgOrDot(args)) {
			dir = pathArgOrDot(args)
		}
		if t.environment, err = parseEnvironmentFlags(cmd, dir); err != nil {
			return err
		}

		switch {
		case t.environment.Name == "" || takesProject:
		case functionFlag != nil && functionFlag.Changed:
			var name string
			if name, err = t.environmentFunction(functionFlag.Value.String(), dir); err == nil {
				err = functionFlag.Value.Set(name)
			}
		case functionFlag == nil && len(args) > 0:
			cell := cellSuffix.FindString(args[0])
			args[0], err = t.environmentFunction(withoutCell(args[0]), dir)
			args[0] += cell
		default:
			err = usageErrorf("--env and --preview need the name of a function")
		}
		if err != nil {
			return err
		}
		return run(cmd, args)
	}
}

// withDefaultPreviewBranch gives a value to a --preview flag that has none. The flag package supports optional values
// only in the form --preview=BRANCH, and would treat the branch in "--preview BRANCH" as an argument.
func withDefaultPreviewBranch(args []string) []string {
	args = slices.Clone(args)
	for i, arg := range args {
		if arg == "--" {
			break
		}
		if arg == "--preview" && (i+1 == len(args) || strings.HasPrefix(args[i+1], "-")) {
			args[i] += "=" + currentBranchArg
		}
	}
	return args
}

// parseEnvironmentFlags returns the selected environment, without the name of its function. An empty value is an error,
// because an unset variable in a script must not select production.
func parseEnvironmentFlags(cmd *cobra.Command, dir string) (perigee.Environment, error) {
	env, preview := cmd.Flags().Lookup("env"), cmd.Flags().Lookup("preview")
	switch isPreview := preview != nil && preview.Changed; {
	case env.Changed && isPreview:
		return perigee.Environment{}, usageErrorf("--env and --preview both select an environment: give one of them")
	case isPreview:
		return previewOfBranch(cmd.Context(), preview.Value.String(), dir)
	case env.Changed:
		if err := bundle.CheckEnvironmentName(env.Value.String()); err != nil {
			return perigee.Environment{}, usageErrorf("--env: %v", err)
		}
	}
	return perigee.Environment{Name: env.Value.String()}, nil
}

// previewOfBranch returns the preview of a branch. For currentBranchArg, it detects the branch of the project in dir.
func previewOfBranch(ctx context.Context, branch, dir string) (e perigee.Environment, err error) {
	if branch == currentBranchArg {
		if branch, err = currentBranch(ctx, dir); err != nil {
			return e, err
		}
	}
	branch = strings.TrimPrefix(branch, "refs/heads/")
	if strings.HasPrefix(branch, ".") || strings.HasPrefix(branch, "/") || strings.HasSuffix(branch, "/") {
		return e, usageErrorf("%q is a path, not a branch: put the path before --preview", branch)
	}
	if err := bundle.CheckBranch(branch); err != nil {
		return e, usageErrorf("%v", err)
	}
	return perigee.Environment{Name: perigee.PreviewEnvironment, Branch: branch}, nil
}

// ciBranchVariables name the branch in CI systems, which usually check out a commit without its branch. For each
// system, the source branch of a pull request comes first.
var ciBranchVariables = []string{
	"GITHUB_HEAD_REF", "GITHUB_REF_NAME", // GitHub, Forgejo and Gitea
	"CI_MERGE_REQUEST_SOURCE_BRANCH_NAME", "CI_COMMIT_SOURCE_BRANCH", "CI_COMMIT_BRANCH", // GitLab and Woodpecker
	"SYSTEM_PULLREQUEST_SOURCEBRANCH", "BUILD_SOURCEBRANCH", // Azure Pipelines
	"CHANGE_BRANCH", "BRANCH_NAME", // Jenkins
	"BITBUCKET_BRANCH", "BUILDKITE_BRANCH", "CIRCLE_BRANCH", "DRONE_SOURCE_BRANCH",
}

func currentBranch(ctx context.Context, dir string) (string, error) {
	for _, name := range ciBranchVariables {
		if branch := os.Getenv(name); branch != "" {
			return branch, nil
		}
	}
	out, err := exec.CommandContext(ctx, "git", "-C", pipeline.ProjectDir(dir), "symbolic-ref", "--quiet", "HEAD").Output()
	if err != nil {
		return "", fmt.Errorf("cannot detect the branch, because git finds none in %s and no CI variable names one: give the branch's name, as in --preview BRANCH", pipeline.ProjectDir(dir))
	}
	return strings.TrimSuffix(string(out), "\n"), nil
}

// environmentFunction returns the name of a function in the selected environment, and sets t.selected. It consults the
// project in dir, which may define the environments, and whose Wrangler configuration can give them any name.
func (t *clusterTarget) environmentFunction(function, dir string) (string, error) {
	p, err := project.Load(dir, t.projectOptions(""))
	if err == nil && p.ProductionName == function {
		t.selected = p.Manifest
		return p.Manifest.Name, nil
	}
	if err != nil && project.IsConfigured(pipeline.ProjectDir(dir)) {
		if production, errProduction := loadProject(dir, project.Options{}); errProduction != nil || production.Name == function {
			return "", err
		}
	}
	e := t.environment
	e.Of = function
	name, err := e.FunctionName()
	t.selected = &perigee.Manifest{Name: name, Environment: e}
	return name, err
}

// checkSelectedFunction fails if --env or --preview led to a function that only happens to have the environment's name.
// The function need not be deployed, because its secrets are set first and its buckets outlast it.
func (t *clusterTarget) checkSelectedFunction(ctx context.Context, p *admin.UserClient) error {
	if t.selected == nil {
		return nil
	}
	live, _, err := p.Function(ctx, t.selected.Name)
	switch {
	case errors.Is(err, admin.ErrNotFound):
		return nil
	case err != nil || isSameEnvironment(live.Live.Manifest.Environment, t.selected.Environment):
		return err
	}
	want := "production"
	if t.selected.Environment.Name != "" {
		want = t.selected.Environment.String()
	}
	return fmt.Errorf("function %s was not deployed as %s: if you mean that function, give its full name without --env or --preview", live.Name, want)
}

// isSameEnvironment compares two environments without the lifetime of a preview, which each deploy may change.
func isSameEnvironment(a, b perigee.Environment) bool {
	a.TTL = b.TTL
	return a == b
}

// projectOptions returns the options that load a project for the selected environment. name may be empty.
func (t *clusterTarget) projectOptions(name string) project.Options {
	return project.Options{Name: name, Environment: t.environment}
}

// checkSameEnvironment refuses to replace a function that only happens to have the same name, such as the function
// shop-api with the environment api of shop. --if-revision confirms the replacement.
func checkSameEnvironment(m *perigee.Manifest, live *admin.FunctionStatus, opt admin.DeployOptions) error {
	if live == nil || opt.If == live.Live.ID {
		return nil
	}
	was, is := live.Live.Manifest.Environment, m.Environment
	if isSameEnvironment(was, is) {
		return nil
	}
	if was.Name == "" {
		return fmt.Errorf("function %s already exists and was not deployed as %s: choose another name, or replace it with --if-revision %s", m.Name, is, live.Live.ID)
	}
	_, flags := remote.EnvironmentArgs(&live.Live.Manifest)
	return fmt.Errorf("function %s is %s: deploy it from that project with%s, or replace it with --if-revision %s", m.Name, was, flags, live.Live.ID)
}

// printNotInherited lists the settings of production that an environment lacks, so that none is dropped silently.
func printNotInherited(stderr io.Writer, path, name string, m *perigee.Manifest) {
	if m.Environment.Name == "" {
		return
	}
	production, err := loadProject(path, project.Options{Name: name})
	if err != nil {
		return // a project may be deployable only in its environments
	}
	for _, note := range project.NotInherited(production, m) {
		fmt.Fprintf(stderr, "note: not inherited from production: %s\n", note)
	}
	printInheritedCallers(stderr, production, m)
}

// printProductionOverride warns if production has hard rules from `perigee placement set` that an environment lacks.
func printProductionOverride(ctx context.Context, stderr io.Writer, p *admin.UserClient, m *perigee.Manifest) {
	if m.Environment.Name == "" {
		return
	}
	production, _, err := p.Function(ctx, m.Environment.Of)
	if err != nil || production.Placement == nil {
		return
	}
	hardRules := func(p *perigee.Policy) string {
		return fmt.Sprint(p.Residency, p.Pin, p.PinExempt, p.Forbid, p.Callers)
	}
	if rules := hardRules(production.Placement); rules != hardRules(&production.Live.Manifest.Placement) && rules != hardRules(&m.Placement) {
		fmt.Fprintf(stderr, "warning: %s has hard rules from a placement override, which do not apply to %s: "+
			"to keep its code and data there too, copy them from `perigee placement show %[1]s` to perigee.toml\n", production.Name, m.Name)
	}
}

// applyPreviewOptions completes the options for a preview. A preview skips the canary, because its purpose is to show
// the branch as it is, even if requests fail.
func (t *clusterTarget) applyPreviewOptions(ttl previewTTLFlag, opt *admin.DeployOptions) error {
	if t.environment.IsPreview() && opt.Split != nil {
		return usageErrorf("--split does not apply to a preview: use an environment")
	}
	if t.environment.IsPreview() {
		t.environment.TTL, opt.Rollout = perigee.Duration(ttl), placement.RolloutAll
	} else if ttl != 0 {
		return usageErrorf("--ttl requires --preview: only previews expire")
	}
	return nil
}

// previewTTLFlag is the value of --ttl.
type previewTTLFlag perigee.Duration

func (f *previewTTLFlag) Type() string { return "duration" }

func (f *previewTTLFlag) String() string {
	if *f == 0 {
		return ""
	}
	return perigee.Duration(*f).String()
}

func (f *previewTTLFlag) Set(s string) error {
	var d perigee.Duration
	if err := d.UnmarshalText([]byte(s)); err != nil || d < perigee.MinPreviewTTL || d > perigee.MaxPreviewTTL {
		return errors.New("use a duration from 1s to 90d, such as 12h or 3d")
	}
	*f = previewTTLFlag(d)
	return nil
}

// checkEnvironments validates the manifests of a project's environments.
func (c *checkResult) checkEnvironments(path string, names []string) {
	for _, name := range names {
		e := perigee.Environment{Name: name}
		if name == perigee.PreviewEnvironment {
			e.Branch = "main"
		}
		m, err := loadProject(path, project.Options{Environment: e})
		if err == nil {
			err = placement.Check(m.Name, &m.Placement, nil)
		}
		if err != nil {
			c.addProblem(fmt.Errorf("environment %s: %w", name, err))
		}
	}
}
