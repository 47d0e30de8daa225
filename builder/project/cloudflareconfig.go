package project

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// cfProject is a project of Cloudflare's tool cf. Its configuration is a program, and loading a project runs none. So the
// values come from the output of the last build, and the project must load without one, or its build could never run.
type cfProject struct {
	text      string // of the configuration
	mode      string // for which the build has to run; "" = production
	isPreview bool
	unusable  error // why the output does not describe the function; nil if it does
}

var (
	cfWorkerPattern      = regexp.MustCompile(`\bworker\s*[:,}]`)
	cfLiteralNamePattern = regexp.MustCompile(`\bworker\s*:\s*\{\s*name\s*:\s*["']([\w-]+)["']\s*[,}]`)
	cfModePattern        = regexp.MustCompile(`\bmode\b\s*[^:\s]`) // not the key of placement
	cfPreviewPattern     = regexp.MustCompile(`\bisPreview\b`)

	// cfBuildPattern matches a script that ends with a command which writes the output and accepts --mode.
	cfBuildPattern = regexp.MustCompile(`\b(cf|vite|vinext) build\s*$`)
)

// detectCloudflareConfig configures a cf project, and reports whether it is one. file is the entry point on the command
// line, or "".
func (p *Project) detectCloudflareConfig(file string) (bool, error) {
	dir := p.realDir
	if source.IsJavaScript(file) {
		dir = enclosingPackageDir(dir)
	}
	if !exists(dir, wrangler.CFConfigName) {
		return false, nil
	}

	m := p.Manifest
	switch other := wrangler.Find(dir); {
	case other != "":
		name, _ := filepath.Rel(dir, other) // cannot fail: the file is below dir
		p.warn("%s configures this function, and %s is ignored: to deploy that file instead, delete %[1]s", name, wrangler.CFConfigName)
	case m.Source != "" || m.Files != "":
		p.warn("%s configures this function, and %s is ignored: to deploy that file instead, remove source and files from %[1]s", bundle.ManifestName, wrangler.CFConfigName)
	case file != "":
		return false, fmt.Errorf("%s alone would lack the variables, bindings and triggers of %s: name the directory %s instead", file, wrangler.CFConfigName, dir)
	default:
		return true, p.applyCloudflareConfig()
	}
	return false, nil
}

// enclosingPackageDir returns the nearest directory with a package.json or a manifest, or else dir itself.
func enclosingPackageDir(dir string) string {
	for at := range source.Ancestors(dir) {
		if exists(at, "package.json") || exists(at, bundle.ManifestName) {
			return at
		}
	}
	return dir
}

func (p *Project) applyCloudflareConfig() error {
	m, e := p.Manifest, p.options.Environment
	text, err := strict.ReadSource(filepath.Join(p.Dir, wrangler.CFConfigName))
	if err != nil {
		return err
	}

	p.cf = &cfProject{text: string(text), mode: m.Wrangler.Environment, isPreview: e.IsPreview()}
	if !e.IsPreview() {
		p.cf.mode = cmp.Or(p.cf.mode, e.Name)
	}
	p.buildOutputs = []string{filepath.Dir(wrangler.CFOutputDir)}

	output, err := wrangler.ReadOutput(p.Dir)
	name := p.cfProductionName(output)
	if p.cf.unusable = cmp.Or(err, p.checkCFOutput(output, name), p.options.refusalOfOutput); p.cf.unusable != nil {
		p.standInForOutput(name)
		return nil
	}

	c, unsupported := output.Config(p.toleratedBindings())
	if c == nil {
		return unsupported
	}

	// A mode with a name of its own is like a section under Wrangler's env. Any other may still have production's resources.
	c.TopLevelName = name
	c.OwnVariables = (output.Mode != "" && cfModePattern.MatchString(p.cf.text)) || (output.IsPreview && cfPreviewPattern.MatchString(p.cf.text))
	if name != "" && name != output.Name && !e.IsPreview() {
		m.Wrangler.Environment = output.Mode
	}

	p.Choice = fmt.Sprintf("cf: the Worker %s in %s", output.Name, wrangler.CFOutputDir)
	variables := slices.Sorted(maps.Keys(c.Vars))
	invalid := p.applyWrangler(c, "")

	// A deploy compares an environment with production, but only if production's output is there.
	if missing := slices.DeleteFunc(variables, p.hasVariable); len(missing) > 0 && (output.Mode != "" || output.IsPreview) {
		p.warn("%s has no values for %s, so the variables %s are not inherited from production: select them by mode or isPreview there, or set them under [environments.%s] in %s",
			wrangler.CFConfigName, describeCFBuild(output.Mode, output.IsPreview), strings.Join(missing, ", "), e.Name, bundle.ManifestName)
	}
	return errors.Join(p.checkWorkerLanguage(c), unsupported, invalid)
}

// cfProductionName returns the Worker's name in production, or "" if it is unknown. output may be nil, or for any mode.
func (p *Project) cfProductionName(output *wrangler.Output) string {
	if output != nil && output.Mode == "" {
		return output.Name
	}
	if literal := cfLiteralNamePattern.FindStringSubmatch(p.cf.text); literal != nil && len(cfWorkerPattern.FindAllString(p.cf.text, 2)) == 1 {
		return literal[1]
	}
	if output == nil {
		return ""
	}

	name, hasSuffix := strings.CutSuffix(output.Name, "-"+output.Mode)
	if hasSuffix || name == toDNSLabel(filepath.Base(p.realDir)) {
		return name
	}
	return ""
}

// checkCFOutput refuses the output of a build for another environment. output may be nil.
func (p *Project) checkCFOutput(output *wrangler.Output, productionName string) error {
	if output == nil {
		return nil
	}

	// Like the top level of a Wrangler file, production's output can serve an environment that the configuration does not know.
	cf := p.cf
	fitsMode := output.Mode == cf.mode || (output.Mode == "" && p.Manifest.Wrangler.Environment == "" && !cfModePattern.MatchString(cf.text))
	fitsPreview := output.IsPreview == cf.isPreview || (cf.isPreview && !cfPreviewPattern.MatchString(cf.text))
	isNamed := cmp.Or(p.options.Name, p.Manifest.Name, productionName) != "" || p.options.Environment.Name == ""

	switch {
	case output.Written.Before(p.options.BuildStarted.Add(-timestampSlack)):
		return fmt.Errorf("the build did not write %s: end its command with `%s`", wrangler.CFOutputDir, cf.command("cf build"))
	case !fitsMode || !fitsPreview:
		return fmt.Errorf("%s was built for %s, but this is %s: build it with `%s`",
			wrangler.CFOutputDir, describeCFBuild(output.Mode, output.IsPreview), describeCFBuild(cf.mode, cf.isPreview), cf.commandForUser())
	case !isNamed:
		return fmt.Errorf("the Worker is named %s in the mode %s, which does not tell its name in production: set name in %s to production's name",
			output.Name, output.Mode, bundle.ManifestName)
	}
	return nil
}

func describeCFBuild(mode string, isPreview bool) string {
	switch {
	case isPreview:
		return "a preview"
	case mode != "":
		return "the mode " + mode
	}
	return "production"
}

// standInForOutput lets the project load. Packing it fails.
func (p *Project) standInForOutput(name string) {
	if errors.Is(p.cf.unusable, wrangler.ErrNotBuilt) {
		p.cf.unusable = fmt.Errorf("%w, so the values of %s are unknown: run `%s`", p.cf.unusable, wrangler.CFConfigName, p.cf.commandForUser())
	}

	m := p.Manifest
	m.Name = cmp.Or(m.Name, toDNSLabel(name))
	p.entryFile, p.platform.HasWranglerConfig = wrangler.CFConfigName, true
	if !m.Assets.IsZero() {
		p.staticDir = wrangler.CFOutputDir
	}
	p.refuse("%w", p.cf.unusable)
}

// IsConfiguredByBuild reports whether only the project's build can tell the function's name and bindings.
func (p *Project) IsConfiguredByBuild() bool { return p.cf != nil }

// CheckConfigured returns an error if the manifest lacks the function's bindings until the project has been built.
func (p *Project) CheckConfigured() error {
	if p.cf == nil {
		return nil
	}
	return p.cf.unusable
}

// cfBuildCommand runs the build script, and then cf unless the script has written the output.
func (p *Project) cfBuildCommand(manager source.PackageManager) string {
	pkg, _ := p.readPackage() // an invalid file has no scripts, and the package manager reports it
	script := pkg.script("build")
	if cfBuildPattern.MatchString(script) {
		if manager.Name == "npm" && p.cf.mode != "" {
			return p.cf.command(manager.Run("build --"))
		}
		return p.cf.command(manager.Run("build"))
	}

	command := manager.Run("cf build") // Yarn and Bun also find the programs of packages
	switch manager.Name {
	case "npm":
		command = "npx --no-install cf build"
	case "pnpm":
		command = "pnpm exec cf build"
	}
	if script != "" {
		command = manager.Run("build") + " && " + command
	}
	return p.cf.command(command)
}

// command adds the mode to a build command.
func (cf *cfProject) command(build string) string {
	if cf.mode == "" {
		return build
	}
	return build + " --mode " + cf.mode
}

func (cf *cfProject) commandForUser() string {
	if cf.isPreview {
		return "CLOUDFLARE_PREVIEW_BUILD=true " + cf.command("cf build")
	}
	return cf.command("cf build")
}

// environment returns the variables with which cf runs a framework's build.
func (cf *cfProject) environment() []string {
	return []string{"CLOUDFLARE_VITE_FORCE_BUILD_OUTPUT=true", fmt.Sprintf("CLOUDFLARE_PREVIEW_BUILD=%t", cf.isPreview)}
}

// loadDespiteOutput returns a cf project that cannot be loaded as it is, in a state in which its build can run. The refusal may
// be due to an outdated output. It returns nil for other projects.
func loadDespiteOutput(dir, file string, o Options, refusal error) *Project {
	if !exists(dir, wrangler.CFConfigName) {
		return nil
	}

	o.refusalOfOutput = refusal
	p, err := read(dir, file, o)
	if err != nil || p.cf == nil {
		return nil
	}
	return p
}
