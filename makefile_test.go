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

func TestParallelismFollowsTheCores(t *testing.T) {
	for args, want := range map[string]string{
		"test CORES=2":  "-p 4 -parallel 4 ",
		"race CORES=2":  "-p 4 -parallel 2 ",
		"test CORES=16": "-p 16 -parallel 16 ",
		"race CORES=16": "-p 16 -parallel 8 ",
	} {
		cmd := exec.Command(need.Tool(t, "make"), strings.Fields("--dry-run "+args)...)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // without the variables of an outer make
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("make %s: %v, want %q in:\n%s", args, err, want, out)
		}
	}
}
