package perigee_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestMakeFailsWhenPipedCommandFails(t *testing.T) {
	cmd := exec.Command(need.Tool(t, "make"), "-s", "bench-scale")
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "go"), []byte("#!/bin/sh\necho FIGURE partial_result 1\nexit 1\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	cmd.Env = append(os.Environ(), "MAKEFLAGS=", "PATH="+dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "partial_result 1") {
		t.Errorf("make returned %v, want a failure after the partial result:\n%s", err, out)
	}
}
