package source

import (
	"os/exec"
	"path/filepath"
	"testing"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// TestJavaScriptBucketBindingsReadAndWriteThroughFakeFetch runs unit tests of the bindings on Node.js, with a fake
// fetch. TestSampleProjectsRunOnCluster in builder/project runs the bindings on the real engine and nodes.
func TestJavaScriptBucketBindingsReadAndWriteThroughFakeFetch(t *testing.T) {
	need.Toolchain(t, "node")
	dir := write(t, map[string]string{"package.json": `{"type": "module"}`, "env.js": "export default {}"})
	platform := Platform{Data: map[string]any{"config": map[string]any{"bindings": []map[string]any{
		{"name": "STOCK", "type": "kv", "resource": "stock"},
		{"name": "ORDERS", "type": "kv", "resource": "orders"},
		{"name": "JOBS", "type": "queue", "resource": "jobs"},
		{"name": "LEGACY", "type": "queue", "resource": "legacy", "delay": 5, "props": map[string]any{"contentType": "v8"}},
	}}}}
	fakes := map[string]string{ // these modules need the engine
		"web/fetch":         "export const runtimeFetch = (...args) => globalThis.fetch(...args);",
		"web/stack-trace":   "export const currentCaller = () => {}, namingCaller = (promise) => promise, withCaller = (error) => error;",
		"runtime/transport": "export const transport = {};",
	}
	script := filepath.Join(dir, "test.js")
	result := esbuild.Build(esbuild.BuildOptions{
		AbsWorkingDir: inputs.Copy(t, "testdata"), EntryPoints: []string{"./buckets.test.js"}, Outfile: script, Bundle: true, Write: true,
		Format: esbuild.FormatESModule, Platform: esbuild.PlatformNode, Define: map[string]string{"PERIGEE_ENGINE_CONTEXT": "0"},
		Plugins: []esbuild.Plugin{{Name: "perigee", Setup: func(b esbuild.PluginBuild) {
			for module, fake := range fakes {
				b.OnLoad(esbuild.OnLoadOptions{Filter: `^js/` + module + `\.ts$`}, func(esbuild.OnLoadArgs) (esbuild.OnLoadResult, error) {
					return esbuild.OnLoadResult{Contents: &fake}, nil
				})
			}
			platform.setup(b, dir)
			setupEmbedded(b)
		}}},
	})
	if len(result.Errors) > 0 {
		t.Fatal(formatMessages(result.Errors, esbuild.ErrorMessage))
	}
	if out, err := exec.Command("node", script).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestPythonBucketBindingsReadAndWriteThroughFakeHost runs unit tests of the perigee module on the system's Python,
// with a fake host.
func TestPythonBucketBindingsReadAndWriteThroughFakeHost(t *testing.T) {
	python := need.Tool(t, "python3")
	if exec.Command(python, "-c", "import sys; sys.exit(sys.version_info < (3, 11))").Run() != nil {
		t.Skip("needs Python 3.11 or later: install it as python3")
	}
	inputs.Files("testdata/buckets_test.py")
	inputs.Tree(t, "../../runtime/lang/python")
	cmd := exec.Command(python, "-B", "testdata/buckets_test.py")
	cmd.Env = append(cmd.Environ(), "PYTHONPATH=../../runtime/lang/python")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
