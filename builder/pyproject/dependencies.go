package pyproject

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// developmentTools are large packages of a virtual environment that apps do not import.
var developmentTools = strings.Fields(`pip pip-* _virtualenv.py __editable__* pytest pytest-* _pytest mypy mypy-* mypyc ruff ruff-*
	pyright pyright-* pylint pylint-* debugpy debugpy-* coverage coverage-* pre_commit pre_commit-* virtualenv virtualenv-* *-stubs`)

// addDependencies adds the project's packages from lib, else from a virtual environment, else by installing them.
func (c *collector) addDependencies(ctx context.Context) error {
	declared, err := readRequirements(c.nearestDir(func(dir string) bool { return exists(dir, requirementsFile) || exists(dir, pyprojectFile) }))
	if vendored := c.vendoredVersions(); len(vendored) > 0 {
		if missing := declared.missingFrom(vendored); missing != "" {
			c.warn("%s lists packages that are not in %s: %s; install them there, or remove %[2]s to have them installed automatically", declared.file, LibDir, missing)
		}
		return nil
	}
	if site := sitePackages(c.nearestDir(func(dir string) bool { return sitePackages(dir) != "" })); site != "" {
		installed := installedVersions(site)
		missing := declared.missingFrom(installed)
		if missing == "" {
			return c.addInstalledPackages(site, developmentTools)
		}
		c.warn("the virtual environment is not used, because it lacks %s from %s", missing, declared.file)
	}
	if err != nil {
		return err
	}
	return c.addDeclaredPackages(ctx, declared)
}

func (c *collector) addDeclaredPackages(ctx context.Context, declared *requirements) error {
	c.withholdReplacedPackages(declared)
	if declared.file == "" {
		return nil
	}
	site, err := c.install(ctx, declared)
	if err != nil && !strings.Contains(err.Error(), c.Engine.pydanticAdvice()) {
		err = errors.Join(err, c.explainPinnedPydantic(declared))
	}
	if err != nil {
		return err
	}
	return c.addInstalledPackages(site, []string{"__editable__*"})
}

// addLayers adds the layers of a Lambda template. The function's own modules and packages take precedence.
func (c *collector) addLayers(ctx context.Context) error {
	for _, dir := range c.Layers {
		c.addToPath(dir)
		for _, site := range glob(c.Dir, path.Join(dir, "lib/python3*/site-packages")) {
			c.addToPath(site)
		}
		declared, err := readRequirements(filepath.Join(c.Dir, dir))
		if err == nil {
			err = c.addDeclaredPackages(ctx, declared)
		}
		if err != nil {
			return fmt.Errorf("layer %s: %w", dir, err)
		}
	}
	return nil
}

// nearestDir returns the first matching directory from the entry point upwards, or else the project directory.
func (c *collector) nearestDir(matches func(dir string) bool) string {
	dir := path.Dir(c.Entry)
	for dir != "." && !matches(filepath.Join(c.Dir, dir)) {
		dir = path.Dir(dir)
	}
	return filepath.Join(c.Dir, dir)
}

// sitePackages returns the package directory of the virtual environment in dir, or "".
func sitePackages(dir string) string {
	for _, name := range []string{".venv", "venv", "env"} {
		// Windows has the first layout.
		sites := slices.Concat(glob(dir, name+"/Lib/site-packages"), glob(dir, name+"/lib/python3*/site-packages"))
		if len(sites) > 0 {
			return filepath.Join(dir, sites[len(sites)-1])
		}
	}
	return ""
}

// addInstalledPackages adds a directory of installed packages as LibDir.
func (c *collector) addInstalledPackages(site string, skip []string) error {
	selector, err := c.projectSelector()
	if err == nil {
		selector, err = selector.Enter(c.Dir, ".")
	}
	if err != nil {
		return err
	}
	if err := c.walk(walkState{
		diskPath:     site,
		bundlePath:   LibDir,
		selector:     selector.Under(LibDir),
		skipPatterns: skip,
	}); err != nil {
		return err
	}
	for _, target := range editableInstallDirs(site) {
		if err := c.addEditablePackage(target); err != nil {
			return err
		}
	}
	return nil
}

// setuptoolsMappingPattern finds the package directories in the import hook that setuptools writes for an editable install.
var setuptoolsMappingPattern = regexp.MustCompile(`'\w+': '(/[^']+)'`)

// editableInstallDirs returns the directories that editable installs add to the search path.
func editableInstallDirs(site string) (dirs []string) {
	for _, name := range slices.Concat(glob(site, "*.pth"), glob(site, "__editable__*.py")) {
		text, _ := strict.ReadSource(filepath.Join(site, name)) // Python skips unreadable files too
		for line := range strings.Lines(string(text)) {
			if filepath.IsAbs(line) {
				dirs = append(dirs, strings.TrimSpace(line))
			}
			for _, match := range setuptoolsMappingPattern.FindAllStringSubmatch(line, -1) {
				dirs = append(dirs, filepath.Dir(match[1]))
			}
		}
	}
	return dirs
}

// addEditablePackage makes the packages in a source directory importable.
func (c *collector) addEditablePackage(dir string) error {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		c.warn("an editable package is left out: %v", err)
		return nil
	}
	if isWithinDir(filepath.ToSlash(dir), filepath.ToSlash(c.Dir)) {
		c.addToPath(path.Join(".", filepath.ToSlash(strings.TrimPrefix(dir, c.Dir))))
		return nil
	}
	// The directory is another project, so its own ignore rules apply.
	name := fmt.Sprintf(".editable/%d", len(c.Path))
	c.addToPath(name)
	c.warn("the editable package in %s is bundled from outside the project", dir)
	return c.walk(walkState{root: dir, diskPath: dir, bundlePath: name, selector: newSelector(dir)})
}

// packageVersions maps the normalized names of distributions to their versions.
type packageVersions map[string]string

func (v packageVersions) add(distInfo string) {
	name, version, _ := strings.Cut(strings.TrimSuffix(distInfo, ".dist-info"), "-")
	v[normalizePackageName(name)] = version
}

func normalizePackageName(distribution string) string {
	return strings.NewReplacer("_", "-", ".", "-").Replace(strings.ToLower(distribution))
}

func installedVersions(site string) packageVersions {
	v := packageVersions{}
	for _, name := range glob(site, "*.dist-info") {
		v.add(name)
	}
	return v
}

// vendoredVersions returns the packages that are installed in LibDir or, as for AWS Lambda, in the project itself.
func (c *collector) vendoredVersions() packageVersions {
	v := packageVersions{}
	for name := range c.Files {
		if top, _, _ := strings.Cut(strings.TrimPrefix(name, LibDir+"/"), "/"); strings.HasSuffix(top, ".dist-info") {
			v.add(top)
		}
	}
	return v
}

// checkPydantic rejects a pydantic 2 that needs another native core than the engine's. The core is compatible with its
// earlier patch releases. pydantic 1 has no core and runs as pure Python.
func (e Engine) checkPydantic(installed packageVersions) error {
	core, ok := installed["pydantic-core"]
	if !ok || e.PydanticCore == "" || strings.HasPrefix(installed["pydantic"], "1.") {
		return nil
	}
	series, patch := splitPatchVersion(core)
	if supported, latest := splitPatchVersion(e.PydanticCore); series == supported && patch >= 0 && patch <= latest {
		return nil
	}
	return fmt.Errorf("pydantic %s needs the native module pydantic-core %s, but the Python engine contains %s: %s", installed["pydantic"], core, e.PydanticCore, e.pydanticAdvice())
}

// splitPatchVersion splits "2.14.3" into "2.14" and 3. The patch number of a prerelease is -1.
func splitPatchVersion(version string) (series string, patch int) {
	suffix := path.Ext(version)
	patch, err := strconv.Atoi(strings.TrimPrefix(suffix, "."))
	if err != nil {
		patch = -1
	}
	return strings.TrimSuffix(version, suffix), patch
}
