package source

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

// PackageManager is the program that installs a project's packages and runs its scripts.
type PackageManager struct {
	Name string

	lockFiles []string
	run       string // the command, up to the script's name
}

var npm = PackageManager{"npm", []string{"package-lock.json", "npm-shrinkwrap.json"}, "npm run "}

// packageManagers are in their order of precedence. A stray lock file is usually that of npm or Deno.
var packageManagers = []PackageManager{
	{"pnpm", []string{"pnpm-lock.yaml", "pnpm-workspace.yaml"}, "pnpm run "},
	{"yarn", []string{"yarn.lock"}, "yarn run "},
	{"bun", []string{"bun.lock", "bun.lockb"}, "bun run "},
	npm,
	{"deno", []string{"deno.lock"}, "deno task "},
}

// PackageManagerOf returns the package manager of the project in an absolute directory, or that of its workspace.
func PackageManagerOf(dir string) PackageManager {
	for at := range ProjectDirs(dir) {
		if found := packageManagersIn(at); len(found) > 0 {
			return found[max(0, slices.IndexFunc(found, PackageManager.IsInstalled))]
		}
	}
	return npm
}

// packageManagersIn returns the one that package.json names, because the others may then refuse to run. Otherwise it
// returns those with a lock file.
func packageManagersIn(dir string) (found []PackageManager) {
	var pkg struct{ PackageManager string }
	_ = strict.ReadJSONC(filepath.Join(dir, "package.json"), &pkg) // the file is optional
	named, _, _ := strings.Cut(pkg.PackageManager, "@")

	for _, m := range packageManagers {
		if m.Name == named {
			return []PackageManager{m}
		}
		if slices.ContainsFunc(m.lockFiles, func(name string) bool { return isFile(filepath.Join(dir, name)) }) {
			found = append(found, m)
		}
	}
	return found
}

// IsInstalled reports whether the program is in PATH.
func (m PackageManager) IsInstalled() bool {
	_, err := exec.LookPath(m.Name)
	return err == nil
}

// Run returns the command that runs a script of package.json.
func (m PackageManager) Run(script string) string { return m.run + script }

// Install returns the command that installs the project's packages.
func (m PackageManager) Install() string { return m.Name + " install" }

// CheckInstalled returns an error with the install command if the project in an absolute directory lacks a package that
// it declares. A project may work without some of them, so the error only serves to explain a failure.
func CheckInstalled(dir string) error {
	missing := slices.DeleteFunc(declaredPackages(dir), func(name string) bool { return hasPackage(dir, name) })
	if len(missing) == 0 {
		return nil
	}
	return notInstalledError(dir, missing)
}

// declaredPackages returns the packages that the project and its workspace need for building and running.
func declaredPackages(dir string) (names []string) {
	for at := range ProjectDirs(dir) {
		var pkg struct{ Dependencies, DevDependencies map[string]any }
		_ = strict.ReadJSONC(filepath.Join(at, "package.json"), &pkg) // the file is optional
		names = slices.AppendSeq(names, maps.Keys(pkg.Dependencies))
		names = slices.AppendSeq(names, maps.Keys(pkg.DevDependencies))
	}
	return names
}

// hasPackage reports whether a package is installed for the files in dir. Yarn's Plug'n'Play has one file for all packages.
func hasPackage(dir, name string) bool {
	for at := range Ancestors(dir) {
		if _, err := os.Stat(filepath.Join(at, "node_modules", name)); err == nil || isFile(filepath.Join(at, ".pnp.cjs")) {
			return true
		}
	}
	return false
}

func notInstalledError(dir string, names []string) error {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	subject := "the package " + names[0] + " is"
	if len(names) > 1 {
		subject = fmt.Sprintf("the packages %s and %d more are", names[0], len(names)-1)
	}
	return fmt.Errorf("%s not installed: run `%s`", subject, CommandIn(Root(dir), PackageManagerOf(dir).Install()))
}

// CommandIn returns what the user has to type to run a command in a directory.
func CommandIn(dir, command string) string {
	wanted, _ := os.Stat(dir) // SameFile is false after an error
	current, _ := os.Stat(".")
	if os.SameFile(wanted, current) {
		return command
	}
	return "(cd " + suggest.Quote(dir) + " && " + command + ")"
}

// bundlingError describes the errors of esbuild, and says how to install the declared packages that it did not find. It
// suggests no other package, because anyone can publish one under the name of a path alias.
func bundlingError(dir string, problems []esbuild.Message) error {
	declared := declaredPackages(dir)
	var missing []string

	for i, m := range problems {
		found := unresolvedPattern.FindStringSubmatch(m.Text)
		if found == nil || m.Location == nil {
			continue
		}

		// Users cannot set the options of esbuild.
		notes := slices.DeleteFunc(m.Notes, func(n esbuild.Note) bool { return strings.Contains(n.Text, " as external ") })
		name := importedPackagePattern.FindString(found[1])
		importer := filepath.Join(dir, m.Location.File)
		switch {
		case name == "" || strings.Contains(found[1], ":") || hasPackage(filepath.Dir(importer), name):
		case slices.Contains(declared, name):
			missing = append(missing, name)
		default:
			notes = append(notes, esbuild.Note{Text: name + " is not declared in package.json. If it is a path alias, define it under paths in tsconfig.json."})
		}
		problems[i].Notes = notes
	}

	err := errors.New(formatMessages(problems, esbuild.ErrorMessage))
	if len(missing) > 0 {
		return errors.Join(err, notInstalledError(dir, missing))
	}
	return err
}
