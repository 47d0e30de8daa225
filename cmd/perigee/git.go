package main

import (
	"context"
	"os/exec"
	"strings"
)

// gitCommit returns the commit that is checked out in dir, and its subject. The commit ends in "-dirty" if files in dir
// differ from it. Both are empty if Git is not installed or tracks nothing in dir.
func gitCommit(ctx context.Context, dir string) (commit, subject string) {
	git := func(args ...string) string {
		out, _ := exec.CommandContext(ctx, "git", append([]string{"--no-optional-locks", "-C", dir}, args...)...).Output()
		return strings.TrimSpace(string(out))
	}
	if git("ls-tree", "--name-only", "HEAD") == "" { // an enclosing repository may have nothing to do with the project
		return "", ""
	}
	commit, subject, _ = strings.Cut(git("log", "-1", "--no-show-signature", "--encoding=UTF-8", "--format=%H %s"), " ")
	if commit != "" && git("status", "--porcelain", "--", ".") != "" {
		commit += "-dirty"
	}
	return commit, subject
}
