package main

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

func TestGitCommitDescribesOnlyTrackedProjects(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	dir := t.TempDir()
	expect := func(project, commitPattern, wantSubject string) {
		t.Helper()
		commit, subject := gitCommit(t.Context(), filepath.Join(dir, project))
		if !regexp.MustCompile(commitPattern).MatchString(commit) || subject != wantSubject {
			t.Errorf("%s has the commit %q and the subject %q, want %s and %q", project, commit, subject, commitPattern, wantSubject)
		}
	}
	write(t, filepath.Join(dir, "shop", "app.js"), "1")
	expect("shop", "^$", "")
	for _, args := range [][]string{{"init"}, {"add", "."}, {"-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false", "commit", "-m", "Fix the cart\n\nDetails"}} {
		if out, err := exec.Command("git", append([]string{"-C", dir}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("git %v: %v: %s", args, err, out)
		}
	}
	write(t, filepath.Join(dir, "other", "app.js"), "1")
	expect("other", "^$", "")
	expect("shop", "^[0-9a-f]{40,}$", "Fix the cart")
	write(t, filepath.Join(dir, "shop", "new.js"), "1")
	expect("shop", "^[0-9a-f]{40,}-dirty$", "Fix the cart")
}
