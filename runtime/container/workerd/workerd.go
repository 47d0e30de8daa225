// Package workerd installs and finds workerd, the program that runs functions with runtime = "v8", and prepares its files.
//
// In the sandbox service, the file system of a process has two layers. The first has workerd with the machine's C library and
// root certificates, and the second has the function's program. Package process runs the result like any other container.
package workerd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

const (
	// PathVariable names the environment variable that overrides the search for workerd.
	PathVariable = "PERIGEE_WORKERD"

	// systemPath is outside any home directory, because the node's unit hides those.
	systemPath = "/usr/local/lib/perigee/workerd"

	// oldestRelease has every option that this package uses. Unlike PinnedVersion, it should not rise with a release of
	// Perigee, whose upgrade would then stop the functions on V8.
	oldestRelease = "2026-12-11"

	inspectTimeout = 30 * time.Second
)

// ErrNotInstalled means that the machine has no workerd.
var ErrNotInstalled = errors.New("workerd is not installed: run `perigee workerd install`")

var releaseLine = regexp.MustCompile(`^workerd (\d{4}-\d\d-\d\d)`)

// Executable is a workerd that works on this machine.
type Executable struct {
	Path    string
	Release string // a date, which is how workerd reports its version

	// Layer returns the base layer for the sandbox service. If it is nil, workerd runs as a plain child process, which is
	// acceptable only in development.
	Layer func() (sandbox.Layer, error)

	// Inspect lets each plain child process accept a debugger; see DialInspector. It has no effect in the sandbox service.
	Inspect bool
}

// InstallPath returns where the current user installs workerd.
func InstallPath() (string, error) {
	if path := os.Getenv(PathVariable); path != "" {
		return filepath.Abs(path)
	}
	if os.Geteuid() == 0 {
		return systemPath, nil
	}

	home, err := os.UserHomeDir()
	return filepath.Join(home, ".local/lib/perigee/workerd"), err
}

// FindForDevelopment returns a workerd that runs without a sandbox.
func FindForDevelopment() (*Executable, error) {
	own, _ := InstallPath() // a service has no home directory
	candidates := []string{own}
	if os.Getenv(PathVariable) == "" {
		candidates = append(candidates, systemPath, "workerd")
	}

	for _, candidate := range candidates {
		path, err := exec.LookPath(candidate)
		if errors.Is(err, os.ErrPermission) && exists(candidate) {
			return nil, fmt.Errorf("%s is not executable: run `perigee workerd install`", candidate)
		}
		if err != nil || !filepath.IsAbs(path) {
			continue
		}

		release, err := releaseOf(path)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		return &Executable{Path: path, Release: release}, nil
	}
	return nil, ErrNotInstalled
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// Find returns a workerd that runs in the sandbox service. Its files stay open, so a later installation does not change it.
func Find() (*Executable, error) {
	e, err := FindForDevelopment()
	if err != nil {
		return nil, err
	}

	e.Layer, err = openBaseLayer(e.Path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", e.Path, err)
	}
	return e, nil
}

// releaseOf also shows that the program can run on this machine.
func releaseOf(path string) (string, error) {
	output, err := printVersion(path)
	if err != nil {
		return "", fmt.Errorf("workerd does not start: %w; on Linux it needs glibc 2.35 or later, as in Debian 12 and Ubuntu 22.04", err)
	}

	match := releaseLine.FindSubmatch(output)
	if match == nil || string(match[1]) < oldestRelease {
		return "", fmt.Errorf("found %.40q instead of workerd %s or later: run `perigee workerd install`", output, oldestRelease)
	}
	return string(match[1]), nil
}

func printVersion(path string, env ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), inspectTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, path, "--version")
	cmd.Env = append([]string{}, env...) // nil would pass on the caller's environment
	output, err := cmd.CombinedOutput()
	output = bytes.TrimSpace(output)
	if err != nil && len(output) > 0 {
		err = fmt.Errorf("%w: %.300s", err, output)
	}
	return output, err
}
