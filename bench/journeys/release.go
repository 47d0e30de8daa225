//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

const compatDir = "internal/test/compat"

// releaseBinary returns the binary of an earlier release, and builds it from the Git history unless it is cached. name is a
// version, a commit, the path of a binary, or "" for the latest release.
func releaseBinary(ctx context.Context, name string) (string, error) {
	if strings.Contains(name, "/") {
		return name, nil
	}
	if name == "" {
		table, err := os.ReadFile(compatDir + "/releases.txt")
		if err != nil {
			return "", err
		}
		lines := strings.Split(strings.TrimSpace(string(table)), "\n")
		name, _, _ = strings.Cut(lines[len(lines)-1], " ")
	}

	fmt.Fprintln(os.Stderr, "comparing with release", name)
	build := exec.CommandContext(ctx, compatDir+"/build-release.sh", name)
	build.Stderr = os.Stderr
	path, err := build.Output()
	if err != nil {
		return "", fmt.Errorf("build release %s: %w", name, err)
	}
	return strings.TrimSpace(string(path)), nil
}
