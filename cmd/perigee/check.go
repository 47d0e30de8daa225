package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/needs"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
)

// checkResult is the result of checking one file or directory.
type checkResult struct {
	Path     string          `json:"path"`
	OK       bool            `json:"ok"`
	Detected string          `json:"detected,omitempty"` // the output of a build that would be deployed
	Problems []string        `json:"problems,omitempty"`
	Warnings []string        `json:"warnings,omitempty"`
	Report   *runtime.Report `json:"report,omitempty"`

	inspectModule func(wasm []byte) (runtime.Report, error)
}

func newCheck(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "check [DIR|FILE…]",
		Short: "Validate a function without a cluster",
		Long: "Check a project directory, a JavaScript, TypeScript or Python file, a manifest (.toml) or a\n" +
			"WebAssembly module. Source files are bundled and modules are compiled as for a deploy. Neither the\n" +
			"function nor its build command is run, so build the project first.\n\n" +
			"The exit status is 1 if anything is rejected. Warnings do not affect it.",
		Example: "  perigee check\n  perigee check app.ts\n  perigee check hello/ world/\n  perigee check --json hello.wasm",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				args = []string{"."}
			}
			all := []checkResult{}
			admit, err := pipeline.ForegroundCompilerCommand()
			if err != nil {
				return err
			}
			out := display.NewTable("PATH", "RESULT")
			ok := true
			for _, path := range args {
				c := checkPath(cmd.Context(), admit, path, t.projectOptions(""), cmd.ErrOrStderr())
				if err := cmd.Context().Err(); err != nil {
					return err
				}
				all = append(all, c)
				ok = ok && c.OK
				c.addRows(out)
			}
			if err := t.printTable(cmd, all, out); err != nil {
				return err
			}
			if !ok {
				return errAlreadyPrinted
			}
			return nil
		},
	}
}

// addRows adds a row for each problem and warning, and an "accepted" row if there are no problems.
func (c checkResult) addRows(out *display.Table) {
	lines := []string{"accepted"}
	if c.Detected != "" {
		lines[0] += ": " + c.Detected
	} else if c.Report != nil {
		r := c.Report
		lines[0] = fmt.Sprintf("accepted: %s, %s, %d functions, %s of initial memory, %s of machine code in %.1f s", r.ABI, display.Size(r.Size), r.Functions, display.Size(r.MemoryMin), display.Size(r.Compiled), float64(r.Compile)/1e3)
		if modules := summarizeImports(r.Imports); modules != "" {
			lines = append(lines, "imports: "+modules)
		}
	}
	if !c.OK {
		lines = nil
	}
	for _, p := range c.Problems {
		if isLineToCopy := p == "" || strings.HasPrefix(p, "    "); !isLineToCopy {
			p = "refused: " + p
		}
		lines = append(lines, p)
	}
	for _, w := range c.Warnings {
		lines = append(lines, "warning: "+w)
	}
	path := c.Path
	for _, line := range lines {
		out.AddRow(path, line)
		path = ""
	}
}

// summarizeImports counts the imported functions for each host module or WASI package.
func summarizeImports(imports []string) string {
	count := map[string]int{}
	for _, im := range imports {
		module, _, _ := strings.Cut(im, ".")
		module, _, _ = strings.Cut(module, "/")
		count[module]++
	}
	var out []string
	for _, module := range slices.Sorted(maps.Keys(count)) {
		out = append(out, fmt.Sprintf("%d from %s", count[module], module))
	}
	return strings.Join(out, ", ")
}

func checkPath(ctx context.Context, admit []string, path string, o project.Options, progress io.Writer) checkResult {
	c := checkResult{Path: path, inspectModule: func(wasm []byte) (runtime.Report, error) { return runtime.Inspect(ctx, admit, wasm) }}
	info, err := os.Stat(path)
	switch {
	case err != nil && pyproject.IsReference(path):
		c.checkProject(ctx, path, o, progress)
	case err != nil:
		c.addProblem(err)
	case info.IsDir() || project.IsSourceFile(path):
		c.checkProject(ctx, path, o, progress)
	case project.IsSharedConfig(path) || project.IsSiteManifest(path) || (o.Environment.Name != "" && filepath.Base(path) == bundle.ManifestName):
		c.checkProject(ctx, filepath.Dir(path), o, progress)
	case o.Environment.Name != "":
		c.addProblem(errors.New("--env and --preview need a project: name its directory"))
	case !info.Mode().IsRegular():
		c.addProblem(fmt.Errorf("%s is not a regular file", path))
	case strings.EqualFold(filepath.Ext(path), ".toml"):
		c.checkManifestFile(path)
	case info.Size() > int64(bundle.MaxWasm):
		c.addProblem(fmt.Errorf("%s has %d bytes: the limit for a module is %s", path, info.Size(), bundle.MaxWasm))
	default:
		if b, err := os.ReadFile(path); err != nil {
			c.addProblem(err)
		} else {
			c.checkModule(b)
		}
	}
	c.OK = len(c.Problems) == 0
	return c
}

func (c *checkResult) checkProject(ctx context.Context, path string, o project.Options, progress io.Writer) {
	p, err := project.Load(path, o)
	if err != nil {
		c.addProblem(err)
		return
	}
	m := p.Manifest
	c.checkManifest(m)
	if p.HasAmbiguousResidency {
		c.Warnings = append(c.Warnings, ambiguousResidencyWarning())
	}
	if o.Environment.Name == "" {
		c.checkEnvironments(path, p.Environments)
	}
	if m.Container != nil { // reading an image can take minutes and needs the network
		if err := p.CheckContainer(); err != nil {
			c.addProblem(err)
		}
		c.Warnings = append(c.Warnings, "the image was not read: `perigee deploy --dry-run` checks it")
		c.addLacks(needs.InVariables(p, nil))
		return
	}
	archive, err := p.PackContext(ctx, progress, nil)
	if err != nil {
		if m.Build != "" && !exists(filepath.Join(p.Dir, m.Wasm)) {
			err = fmt.Errorf("%w\nthe project's build command is %q", err, m.Build)
		}
		c.addProblem(err)
		return
	}
	c.Detected = p.Choice
	c.Warnings = append(c.Warnings, archive.Notes...)
	c.addLacks(needs.WithoutCluster(p, archive))
	if m.Source == "" {
		c.checkModule(archive.Wasm)
	}
}

func (c *checkResult) checkManifestFile(path string) {
	b, err := strict.ReadFile(path)
	if err != nil {
		c.addProblem(err)
		return
	}
	m, err := bundle.ParseManifest(path, b)
	if err != nil {
		c.addProblem(err)
		return
	}
	c.checkManifest(m)
}

func (c *checkResult) checkManifest(m *perigee.Manifest) {
	if err := placement.Check(m.Name, &m.Placement, nil); err != nil {
		c.addProblem(placementError("", err))
	} else if err := placement.Check(m.Name, &m.Placement, perigee.BuiltinRegions()); err != nil {
		for line := range strings.SplitSeq(placementError("", err).Error(), "\n") {
			c.Warnings = append(c.Warnings, line+" (checked against the built-in regions: `perigee plan` uses the cluster's own)")
		}
	} else {
		for _, w := range placement.Warnings(&m.Placement, perigee.BuiltinRegions()) {
			c.Warnings = append(c.Warnings, "placement."+w)
		}
	}
}

func (c *checkResult) checkModule(wasm []byte) {
	report, err := c.inspectModule(wasm)
	if err != nil {
		c.Problems = append(c.Problems, formatModuleError(err))
		return
	}
	c.Report = &report
	c.Warnings = append(c.Warnings, report.Warnings...)
}

// formatModuleError describes why a module failed inspection. It omits the word "refused", which the output already
// puts before each problem.
func formatModuleError(err error) string {
	var refused *runtime.ErrRefused
	switch {
	case !errors.As(err, &refused):
		return err.Error()
	case refused.Offset > 0:
		return fmt.Sprintf("%s at offset %d: %s", refused.Rule, refused.Offset, refused.Detail)
	}
	return refused.Rule + ": " + refused.Detail
}

// addLacks only warns, because without a cluster it is unknown whether a deploy would be the first.
func (c *checkResult) addLacks(lacks []needs.Lack) {
	for _, lack := range lacks {
		c.Warnings = append(c.Warnings, lack.Text)
	}
}

// addProblem records each line of an error as a problem.
func (c *checkResult) addProblem(err error) {
	c.Problems = append(c.Problems, strings.Split(err.Error(), "\n")...)
}
