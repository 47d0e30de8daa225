package runtime_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
)

// TestMeasuresComponentRequestCostAndCompilerMemory prints the cost of an isolated request to each example, and the
// compiler's memory use for the largest. `make bench-components` builds the examples first.
func TestMeasuresComponentRequestCostAndCompilerMemory(t *testing.T) {
	need.Benchmark(t)
	r := open(t, runtime.Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	for _, tt := range []struct{ name, file string }{
		{"rust", "target/wasm32-wasip2/release/shop.wasm"}, {"c", "c.wasm"}, {"js", "js.wasm"}, {"python", "python.wasm"},
	} {
		wasm, err := os.ReadFile(filepath.Join("../examples", tt.name, tt.file))
		if err != nil {
			t.Error(err)
			continue
		}
		load(t, r, perigee.RevisionID(tt.name), wasm, perigee.Limits{})
		var took []time.Duration
		for range 500 { // includes the reset, because the next request waits for it
			start := time.Now()
			if _, _, err := invoke(t, r, perigee.RevisionID(tt.name), get("/items")); err != nil {
				t.Fatal(err)
			}
			took = append(took, time.Since(start))
		}
		slices.Sort(took)
		fmt.Printf("FIGURE %s_isolated_us %d\n", tt.name, took[len(took)/2].Microseconds())
	}
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &used); err != nil {
		t.Fatal(err)
	}
	fmt.Printf("FIGURE python_admit_mib %d\n", used.Maxrss>>10)
}
