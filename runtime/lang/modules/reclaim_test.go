package main

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// The rules for closing handles span minutes, so this test runs them in Node.js with a fake host and clock.
func TestResidentInstanceKeepsHandlesThatAreInUse(t *testing.T) {
	node := need.Tool(t, "node")
	dir := filepath.Join(inputs.Copy(t, "..", "js", "modules/testdata", "tsconfig.json"), "modules", "testdata")
	fake := filepath.Join(dir, "fakehost.js")
	useFake := func(b api.PluginBuild) {
		b.OnResolve(api.OnResolveOptions{Filter: `/(host|engine|mailbox|performance|headers|source|content|response|stack-trace|reply)\.ts$`}, func(api.OnResolveArgs) (api.OnResolveResult, error) {
			return api.OnResolveResult{Path: fake}, nil
		})
	}

	built := api.Build(api.BuildOptions{
		AbsWorkingDir: dir,
		EntryPoints:   []string{"./reclaim.js"},
		Bundle:        true,
		Format:        api.FormatESModule,
		Platform:      api.PlatformNode,
		Plugins:       []api.Plugin{{Name: "fake host", Setup: useFake}},
	})
	if len(built.Errors) > 0 {
		t.Fatal(built.Errors)
	}

	cmd := exec.CommandContext(t.Context(), node, "--input-type=module")
	cmd.Stdin = bytes.NewReader(built.OutputFiles[0].Contents)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
