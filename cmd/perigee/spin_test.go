package main

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
)

func TestSpinAppKeepsItsDataWhenItsPrimaryIsKilled(t *testing.T) {
	if os.Getenv("PERIGEE_SPIN") == "" {
		t.Skip("very long test: run `make test-spin`")
	}

	// The script has a home directory of its own, where Cargo would find no toolchain.
	app := t.TempDir()
	t.Setenv("CARGO_TARGET_DIR", cmp.Or(os.Getenv("CARGO_TARGET_DIR"), filepath.Join(app, "target")))
	if err := os.CopyFS(app, os.DirFS("testdata/spin/app")); err != nil {
		t.Fatal(err)
	}
	if _, _, err := pipeline.Build(t.Context(), app, project.Options{}, true, t.Output()); err != nil {
		t.Fatal(err)
	}

	testscript.Run(t, testscript.Params{
		Files:               []string{"testdata/spin/failover.txt"},
		RequireExplicitExec: true,
		Cmds:                storyCommands(),
		Setup: func(env *testscript.Env) error {
			env.Setenv("APP", app)
			return setupStory(env)
		},
	})
}
