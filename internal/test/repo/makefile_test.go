package repo_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

func TestMakeFailsWhenPipedCommandFails(t *testing.T) {
	recordRepository(t)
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

func TestHelpListsEveryTarget(t *testing.T) {
	recordRepository(t)
	run := func(args ...string) string {
		cmd := exec.Command(need.Tool(t, "make"), args...)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("make %s: %v", args, err)
		}
		return string(out)
	}
	help := run("help")

	_, rest, found := strings.Cut(run("--dry-run", "--print-data-base", "help"), "\n.PHONY:")
	if !found {
		t.Fatal("make printed no phony targets")
	}
	targets, _, _ := strings.Cut(rest, "\n")
	for target := range strings.FieldsSeq(targets) {
		// ONLY selects the parts of a benchmark, and other targets build the files in bin.
		isPrerequisite := strings.Contains(target, "-part-") || strings.HasPrefix(target, "bin/")
		if !isPrerequisite && !strings.Contains(help, "\n  "+target+" ") {
			t.Errorf("make help omits %s: describe it after ##", target)
		}
	}
}

func TestParallelismFollowsTheCores(t *testing.T) {
	recordRepository(t)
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
