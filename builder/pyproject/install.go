package pyproject

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/sys/subprocess"
)

// install returns a cached directory with the declared packages. Its name depends on the declarations, so versions
// stay the same from one deploy to the next until those change.
func (c *collector) install(ctx context.Context, r *requirements) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("find a directory for Python packages: %w", err)
	}
	cache = filepath.Join(cache, "perigee", "python-packages")
	key := sha256.Sum256(fmt.Appendf(nil, "%q %v %s %s%s", r.dir, c.Engine, markerScript, r.cacheKeyInput, strings.Join(r.withheld, " ")))
	site := filepath.Join(cache, fmt.Sprintf("%x", key[:16]))
	if info, err := os.Stat(site); err == nil && !localPackageChanged(site, info.ModTime()) {
		return site, nil
	}
	tool, err := findInstaller(r)
	if err != nil {
		return "", err
	}
	if err := errors.Join(os.RemoveAll(site), os.MkdirAll(cache, 0o700)); err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(cache, "installing-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(work)
	if c.Progress != nil {
		if c.Doubt != "" {
			fmt.Fprintln(c.Progress, c.Doubt)
		}
		fmt.Fprintf(c.Progress, "installing the packages in %s with %s\n", r.file, strings.Join(tool, " "))
	}
	target := filepath.Join(work, "site")
	if err := tool.install(ctx, r, c.Engine.Python, target, r.lockedVersions); err != nil {
		return "", err
	}
	// The constraint is only added when needed, because it would rule out pydantic 1 and hash-checking mode.
	if unsupported := c.Engine.checkPydantic(installedVersions(target)); unsupported != nil && !c.EnginePydantic {
		if tool.install(ctx, r, c.Engine.Python, target, append(r.lockedVersions, "pydantic=="+c.Engine.Pydantic)) != nil {
			return "", errors.Join(unsupported, ctx.Err())
		}
	}
	if err := osfile.Rename(target, site); err != nil && !exists(site) { // a concurrent deploy may have finished first
		return "", err
	}
	return site, nil
}

// installOne is install for a requirement that the project does not declare.
func (c *collector) installOne(ctx context.Context, requirement string) (string, error) {
	return c.install(ctx, &requirements{
		dir:           c.Dir,
		file:          requirement,
		specifiers:    []string{requirement},
		cacheKeyInput: []byte(requirement),
	})
}

// installer is the command line of uv's or pip's package interface.
type installer []string

func findInstaller(r *requirements) (installer, error) {
	for _, tool := range []installer{{"uv", "pip"}, {"pip3"}, {"pip"}, {"py", "-m", "pip"}, {"python3", "-m", "pip"}} {
		if _, err := exec.LookPath(tool[0]); err == nil {
			return tool, nil
		}
		if r.needsUV {
			return nil, fmt.Errorf("%s has dynamic dependencies or package sources that pip cannot read: install uv, or install the packages into .venv", r.file)
		}
	}
	return nil, fmt.Errorf("%s lists packages, but neither uv nor pip is on the PATH: install one of them, or put the packages into %s", r.file, LibDir)
}

// install replaces target with the required packages. It writes temporary files beside target.
func (tool installer) install(ctx context.Context, r *requirements, python, target string, constraints []string) error {
	args := slices.Concat(tool[1:], []string{"install", "--quiet", "--target", target})
	if tool[0] != "uv" {
		args = append(args, "--no-compile", "--no-input", "--disable-pip-version-check")
	}
	if len(constraints) > 0 {
		file := target + "-constraints.txt"
		if err := os.WriteFile(file, []byte(strings.Join(constraints, "\n")), 0o600); err != nil {
			return err
		}
		args = append(args, "--constraint", file)
	}
	packages, err := r.installArguments(target + "-requirements.txt")
	if err != nil {
		return err
	}
	// Prefer wheels for the engine's Python version. Older releases and source distributions have none, so the second
	// attempt uses the local interpreter. Its native code is left out of the bundle in either case.
	attempts := [][]string{{"--python-version", python, "--only-binary", ":all:"}, nil}
	if tool[0] != "uv" {
		// Some releases of pip check Requires-Python against their own interpreter despite --python-version.
		attempts[0] = append(attempts[0], "--ignore-requires-python")
	}
	if python == "" {
		attempts = attempts[1:]
	}
	markers, err := tool.markerEnvironment(python, filepath.Dir(target))
	if err != nil {
		return err
	}

	var failure error
	for _, flags := range attempts {
		if err := errors.Join(ctx.Err(), os.RemoveAll(target), os.Mkdir(target, 0o700)); err != nil {
			return err
		}
		cmd := exec.CommandContext(ctx, tool[0], slices.Concat(args, flags, packages)...)
		cmd.Dir, cmd.WaitDelay = r.dir, time.Second
		cmd.Env = append(subprocess.BuildEnviron(cmd), "PIP_REQUIRE_VIRTUALENV=0", "PIP_USER=0")
		cmd.Env = append(cmd.Env, markers...)
		output, err := cmd.CombinedOutput()
		if err == nil {
			return nil
		}
		failure = fmt.Errorf("install the packages in %s with %s: %v\n%s", r.file, tool[0], err, bytes.TrimSpace(output))
	}
	return failure
}

// markerScript makes pip evaluate markers for another version of Python. The builds that pip starts keep their real one.
const markerScript = `import os, platform
del os.environ["PYTHONPATH"]
platform.python_version = lambda: "%s.0"
platform.python_version_tuple = lambda: tuple(platform.python_version().split("."))
`

// markerEnvironment returns the variables that make the installer select dependencies for a version of Python, and writes a
// file in dir. Even with --python-version, pip would leave out one that only versions before its own need.
func (tool installer) markerEnvironment(python, dir string) ([]string, error) {
	if tool[0] == "uv" || python == "" {
		return nil, nil
	}
	return []string{"PYTHONPATH=" + dir}, os.WriteFile(filepath.Join(dir, "sitecustomize.py"), fmt.Appendf(nil, markerScript, python), 0o600)
}

// installArguments names the packages for the installer. It writes scratch if some have been withheld.
func (r *requirements) installArguments(scratch string) ([]string, error) {
	switch {
	case r.file != requirementsFile && !r.needsUV:
		return append([]string{"--"}, r.specifiers...), nil
	case len(r.withheld) == 0:
		return []string{"-r", r.file}, nil
	case r.needsUV:
		const never = "; python_version < '0'\n"
		return []string{"-r", r.file, "--override", scratch}, os.WriteFile(scratch, []byte(strings.Join(r.withheld, never)+never), 0o600)
	}
	args := []string{"-r", scratch}
	for file := range r.included {
		if !file.required {
			args = append(args, "--constraint", file.path)
		}
	}
	if r.hasHashes() { // such a file is complete, and would be rejected for lacking a withheld package
		args = append(args, "--no-deps")
	}
	return args, os.WriteFile(scratch, []byte(strings.Join(r.specifiers, "\n")), 0o600)
}

// localPackageChanged reports whether a package that was copied from a local path has been modified since then.
func localPackageChanged(site string, since time.Time) (changed bool) {
	for _, name := range glob(site, "*.dist-info/direct_url.json") {
		var origin struct {
			URL string
			Dir struct{ Editable bool } `json:"dir_info"`
		}
		text, err := os.ReadFile(filepath.Join(site, name))
		if err != nil || json.Unmarshal(text, &origin) != nil {
			return true
		}
		source, err := url.Parse(origin.URL)
		if err != nil || source.Scheme != "file" || origin.Dir.Editable {
			continue
		}
		err = filepath.WalkDir(source.Path, func(file string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			if entry.IsDir() && (forbiddenReason(file, true) != "" || matchesAny(toolingFilePatterns, entry.Name())) {
				return fs.SkipDir
			}
			info, err := entry.Info()
			changed = changed || (err == nil && info.ModTime().After(since))
			return err
		})
		changed = changed || err != nil
	}
	return changed
}
