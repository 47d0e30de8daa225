package pipeline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/sys/subprocess"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

const (
	// buildingEnvVar names the project whose build script is running. A script that calls perigee would otherwise start itself.
	buildingEnvVar = "PERIGEE_BUILDING"

	commandNotFound = 127 // the exit status of a shell
)

// noEditsEnv keeps package managers from changing package.json or the lock file before they run a script.
var noEditsEnv = []string{"COREPACK_ENABLE_AUTO_PIN=0", "pnpm_config_verify_deps_before_run=false"}

func isInsideBuildScript(p *project.Project) bool { return os.Getenv(buildingEnvVar) == p.RealDir() }

// lockProject lets the commands of one project build in turn, because they write the same files. If the file system has no
// locks, or ctx is canceled, the build goes ahead without one.
func lockProject(ctx context.Context, dir string) (unlock func()) {
	f, err := osfile.OpenDirLock(dir)
	if err != nil {
		return func() {} // the build reports it
	}
	for errors.Is(osfile.TryLock(f), osfile.ErrLocked) {
		if !backoff.Sleep(ctx, 20*time.Millisecond) {
			break
		}
	}
	return func() { f.Close() }
}

// runBuild runs the configured build command, or else the build script.
func runBuild(ctx context.Context, p *project.Project, stderr io.Writer) error {
	if command := p.Manifest.Build; command != "" {
		c := shellCommand(ctx, p.BuildDir(), command, stderr)
		c.Env = slices.Concat(subprocess.BuildEnviron(c), p.BuildEnvironment(), []string{"PATH=" + pathWithPackageTools(p.RealDir())})
		return explainBuildError(ctx, p, command, c.Run())
	}

	manager := source.PackageManagerOf(p.RealDir())
	command := p.BuildScriptCommand()
	if !manager.IsInstalled() {
		return fmt.Errorf("build %s: cannot run `%s`, because %s is not in PATH: install it, set build in perigee.toml to another command, or use --no-build",
			p.Dir, command, manager.Name)
	}

	fmt.Fprintf(stderr, "building with `%s`\n", command)
	c := shellCommand(ctx, p.Dir, command, stderr)
	c.Env = slices.Concat(noEditsEnv, subprocess.BuildEnviron(c), p.BuildEnvironment(), []string{buildingEnvVar + "=" + p.RealDir()})

	// No child may write into the output of the next build. A configured build is not a group, because it may have to prompt.
	return explainBuildError(ctx, p, command, subprocess.RunAsGroup(ctx, c))
}

// pathWithPackageTools returns PATH with the commands of the project's and its workspace's packages, which npm provides
// to the tools that it starts. They come last, so that they replace no tool that a build already finds.
func pathWithPackageTools(dir string) string {
	dirs := filepath.SplitList(os.Getenv("PATH"))
	for at := range source.ProjectDirs(dir) {
		dirs = append(dirs, filepath.Join(at, "node_modules", ".bin"))
	}
	return strings.Join(dirs, string(filepath.ListSeparator))
}

func shellCommand(ctx context.Context, dir, command string, stderr io.Writer) *exec.Cmd {
	c := subprocess.Shell(ctx, dir, command)
	c.Stdout, c.Stderr = suggest.Verbatim(stderr), suggest.Verbatim(stderr)
	c.WaitDelay = time.Second // child processes may keep the output pipes open
	return c
}

// explainBuildError adds the next step to the result of a build command. If it knows none, the error wraps the
// exec.ExitError, for which callers have general advice.
func explainBuildError(ctx context.Context, p *project.Project, command string, err error) error {
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	err = fmt.Errorf("build %s: %q: %w", p.Dir, command, err)

	exit, ok := errors.AsType[*exec.ExitError](err)
	mayLackPackages := p.RunsBuildScript() || (ok && exit.ExitCode() == commandNotFound)
	if missing := source.CheckInstalled(p.RealDir()); missing != nil && mayLackPackages {
		return fmt.Errorf("%v\n%w", err, missing)
	}
	if p.BuildAdvice != "" {
		return fmt.Errorf("%v: %s", err, p.BuildAdvice)
	}
	return err
}
