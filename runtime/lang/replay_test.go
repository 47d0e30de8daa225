package lang

import (
	"cmp"
	"flag"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
)

var (
	programs = flag.Int("programs", 300, "the number of random Workflows, from the one that SEED names")
	library  = flag.String("library", "", "a commit whose library of Workflows to test instead of the present one")
)

// previousRelease is the commit of 0.10. A deploy or a rollback passes instances between its library and the present one.
const previousRelease = "be5a4d0a"

func TestWorkflowHasTheSameEffectsWithReplaysAsWithout(t *testing.T) {
	checkWorkflows(t, "effects", *library)
}

func TestWorkflowRepeatsNoStepAcrossReleases(t *testing.T) {
	checkWorkflows(t, "releases", previousRelease)
}

func TestWorkflowRestartsFromAnyStep(t *testing.T) {
	checkWorkflows(t, "restart", *library)
}

func TestWorkflowGoesOnAfterASleepThatAFinishedCallbackBegan(t *testing.T) {
	checkWorkflows(t, "abandoned", *library)
}

func TestWorkflowTellsApartCallbacksThatUseAPromiseLibrary(t *testing.T) {
	checkWorkflows(t, "library", *library)
}

// checkWorkflows runs a property of testdata/replay/replay.ts on Node.js.
func checkWorkflows(t *testing.T, property, previousCommit string) {
	need.Toolchain(t, "node")
	dir := inputs.Copy(t, "testdata/replay")
	if err := os.CopyFS(dir, JavaScript); err != nil {
		t.Fatal(err)
	}

	script := filepath.Join(dir, "test.mjs")
	result := esbuild.Build(esbuild.BuildOptions{
		AbsWorkingDir: dir,
		EntryPoints:   []string{"./replay.ts"},
		Outfile:       script,
		Bundle:        true,
		Write:         true,
		Format:        esbuild.FormatESModule,
		Platform:      esbuild.PlatformNode,
		Alias:         map[string]string{"present": workflowsAt(t, dir, *library), "previous": workflowsAt(t, dir, previousCommit)},
		Plugins:       []esbuild.Plugin{simulateEngine(dir)},
	})
	if len(result.Errors) > 0 {
		t.Fatal(esbuild.FormatMessages(result.Errors, esbuild.FormatMessagesOptions{}))
	}

	seed := cmp.Or(os.Getenv("SEED"), "1")
	out, err := exec.CommandContext(t.Context(), "node", script, property, seed, strconv.Itoa(*programs)).CombinedOutput()
	t.Logf("from SEED=%s:\n%s", seed, out)
	if err != nil {
		t.Error(err)
	}
}

// previousLibrary is the library's folder in previousRelease.
const previousLibrary = "internal/lang/js/workflows/"

// workflowsAt returns the folder below dir that has the library of a commit, or the present one for "".
func workflowsAt(t *testing.T, dir, commit string) string {
	if commit == "" {
		return "./js/workflows"
	}

	names, err := exec.Command("git", "ls-tree", "--full-tree", "--name-only", commit, previousLibrary).Output()
	if err != nil || len(names) == 0 {
		t.Skipf("needs the commit %s: run git fetch --unshallow (%v)", commit, err)
	}
	folder := "./js/workflows-" + commit
	if err := os.MkdirAll(filepath.Join(dir, folder), 0o700); err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq(string(names)) {
		text, err := exec.Command("git", "show", commit+":"+name).Output()
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, folder, path.Base(name)), text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return folder
}

// simulateEngine replaces the modules that need the engine or a node with machine.ts.
func simulateEngine(dir string) esbuild.Plugin {
	const modules = `/(host|engine|jobs|background|console|classes|blobs|purge|source|call)\.ts$`
	return esbuild.Plugin{Name: "simulate", Setup: func(b esbuild.PluginBuild) {
		b.OnResolve(esbuild.OnResolveOptions{Filter: modules + `|/machine\.ts$`}, func(esbuild.OnResolveArgs) (esbuild.OnResolveResult, error) {
			return esbuild.OnResolveResult{Path: filepath.Join(dir, "machine.ts")}, nil
		})
	}}
}
