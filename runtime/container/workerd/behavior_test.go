package workerd

import (
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// These tests cover behavior of V8 that the host relies on, and that an update of workerd could change.

//go:embed testdata/encoder.js
var encoderTest string

// runInWorkerd runs the test of a script, which may import one module of the host, and returns the output.
func runInWorkerd(t *testing.T, script, module string, v8Flags ...string) string {
	t.Helper()
	executable, dir := need.Tool(t, "workerd"), t.TempDir()
	code, err := hostFiles.ReadFile("host/" + module)
	if err != nil {
		t.Fatal(err)
	}

	var flags []string
	for _, flag := range v8Flags {
		flags = append(flags, strconv.Quote(flag))
	}
	config := fmt.Sprintf(`using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (v8Flags = [%s], services = [(name = "app", worker = (
	modules = [(name = "test.js", esModule = embed "test.js"), (name = %q, esModule = embed %[2]q)],
	compatibilityDate = "2026-12-01",
))]);`, strings.Join(flags, ", "), module)
	for name, content := range map[string]string{module: string(code), "test.js": script, "config.capnp": config} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	output, err := exec.CommandContext(t.Context(), executable, "test", filepath.Join(dir, "config.capnp")).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return string(output)
}

func TestHostCanCollectGarbage(t *testing.T) {
	runInWorkerd(t, `import { collectGarbage } from './garbage.js';
export default { async test() {
	const garbage = new WeakRef(new ArrayBuffer(1000));
	await scheduler.wait(1);
	collectGarbage();
	if (garbage.deref()) throw new Error('the buffer was not collected');
} };`, "garbage.js")
}

func TestSmallRequestsDoNotPileUpBetweenCollections(t *testing.T) {
	const requests, maxBetweenCollections = 50_000, 450 // enough requests for the optimizing compiler
	script := fmt.Sprintf(`import { accountForNativeObjects } from './garbage.js';
export default { test() {
	for (let i = 0; i < %d; i++) accountForNativeObjects();
} };`, requests)
	flags := append(HeapFlags(&perigee.Manifest{Runtime: "v8"}), "--min-semi-space-size=8", "--trace-gc")

	collections := strings.Count(runInWorkerd(t, script, "garbage.js", flags...), "Scavenge")
	if collections < requests/maxBetweenCollections {
		t.Errorf("%d requests have caused only %d collections", requests, collections)
	}
}

func TestShortStringsAreEncodedAsByWorkerd(t *testing.T) {
	runInWorkerd(t, encoderTest, "encoder.js")
}

func TestYoungGenerationGrowsToItsLimitAndNoFurther(t *testing.T) {
	const script = `export default { test() {
	const recent = [];
	for (let i = 0; i < 3_000_000; i++) recent[i % 50_000] = { i, children: [i] };
} };`
	flags := append(HeapFlags(&perigee.Manifest{Runtime: "v8"}), "--trace-gc", "--trace-gc-nvp")
	trace := runInWorkerd(t, script, "garbage.js", flags...)

	largest := 0
	for _, field := range regexp.MustCompile(`new_space_capacity\W+(\d+)`).FindAllStringSubmatch(trace, -1) {
		capacity, _ := strconv.Atoi(field[1])
		largest = max(largest, capacity)
	}
	if size := perigee.Bytes(largest); size <= 7*perigee.MiB || size > 8*perigee.MiB {
		t.Errorf("it has reached %s: %.3000s", size, trace)
	}
}
