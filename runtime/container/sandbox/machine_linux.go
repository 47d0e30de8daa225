package sandbox

import (
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// inspectMachine finds the programs, IDs and control group of a service. It reports all missing requirements together.
func inspectMachine(c Config) (serverConfig, idMapping, error) {
	runtime, runtimeErr := findRuntime(c.Runtime)
	initProgram, initErr := findInit()
	dir, dirErr := filepath.Abs(c.Dir)
	config := serverConfig{Dir: dir, Temporary: c.temporary, Runtime: runtime, Init: initProgram}
	var limitsErr error
	switch {
	case c.Development:
	case os.Getuid() == 0:
		limitsErr = errors.New("the service must not run as root: use the unit perigee-sandbox.service, or pass --development")
	default:
		config.Cgroup, limitsErr = claimCgroup()
	}
	if err := errors.Join(runtimeErr, initErr, dirErr, limitsErr); err != nil {
		return config, idMapping{}, fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	ids, err := findSubordinateIDs()
	if err != nil {
		c.Logger.Warn("containers run as their root user and cannot switch users", "reason", err)
	}
	config.IDs = ids
	return config, ids, nil
}

// findProgram also searches the system directories, which are not on the PATH of Debian's ordinary users.
func findProgram(name string) (string, error) {
	path, err := exec.LookPath(name)
	for _, dir := range filepath.SplitList(defaultPath) {
		if err != nil && !strings.Contains(name, "/") {
			path, err = exec.LookPath(filepath.Join(dir, name))
		}
	}
	if err != nil {
		return "", err
	}
	return filepath.Abs(path)
}

// findInit returns a program that forwards signals and reaps orphans as process 1. It must be statically linked, because
// it runs among the image's libraries.
func findInit() (string, error) {
	for _, name := range []string{"tini-static", "catatonit", "docker-init", "/usr/libexec/docker/docker-init"} {
		if path, err := findProgram(name); err == nil && isStatic(path) {
			return path, nil
		}
	}
	return "", errors.New("neither tini-static nor catatonit is installed: run `apt install tini`, or your system's equivalent")
}

func isStatic(path string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return !slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP })
}

// namespaceRemedy says how to allow unprivileged user namespaces on this machine.
func namespaceRemedy() string {
	for _, s := range []struct{ setting, forbidding, remedy string }{
		{"user/max_user_namespaces", "0", "run `sysctl user.max_user_namespaces=16384`"},
		{"kernel/unprivileged_userns_clone", "0", "run `sysctl kernel.unprivileged_userns_clone=1`"},
		{"kernel/apparmor_restrict_unprivileged_userns", "1", "AppArmor restricts user namespaces, so load the profile and start the command with perigee-userns, as docs/start/install.md describes"},
	} {
		if value, _ := os.ReadFile("/proc/sys/" + s.setting); strings.TrimSpace(string(value)) == s.forbidding {
			return s.remedy
		}
	}
	return "run the service outside any container, and without systemd's RestrictNamespaces, ProtectKernelTunables and SystemCallFilter"
}
