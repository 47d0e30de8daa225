package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	goruntime "runtime"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestForegroundCompilerUsesTheCoresThatFitIntoMemory(t *testing.T) {
	for _, tc := range []struct {
		cores     int
		available int64
		want      int
	}{
		{1, 16 << 30, 2},
		{8, 16 << 30, 8},
		{8, compilerBaseBytes + 5*compilerThreadBytes, 5},
		{8, 0, 2},
		{1024, 1 << 40, (compilerMaxResidentBytes - compilerBaseBytes) / compilerThreadBytes},
	} {
		if got := foregroundCompilerThreads(tc.cores, tc.available); got != tc.want {
			t.Errorf("%d cores and %d MiB: %d threads, want %d", tc.cores, tc.available>>20, got, tc.want)
		}
	}
}

func TestCompilerThatRunsOutOfMemoryIsRetriedWithFewerThreads(t *testing.T) {
	const cores = 3
	defer goruntime.GOMAXPROCS(goruntime.GOMAXPROCS(cores))
	attempts := map[string]string{"admit": "2 1", foregroundFlag: "3 2 1"}
	if foregroundCompilerThreads(cores, machine.Available()/2) < cores {
		delete(attempts, foregroundFlag) // this machine has no memory for another thread
	}

	for argument, want := range attempts {
		log := filepath.Join(t.TempDir(), "threads")
		script := fmt.Sprintf("echo $GOMAXPROCS >>'%s'; echo out of memory >&2; exit 2", log)
		r, err := New(Config{Dir: t.TempDir(), Admit: []string{"/bin/sh", "-c", script, argument}})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close(context.Background())

		if _, err := r.Admit(t.Context(), perigee.Digest{1}, wasmtest.Answer("fine")); !errors.Is(err, ErrUnfinished) {
			t.Errorf("%s: got %v, want ErrUnfinished", argument, err)
		}
		text, err := os.ReadFile(log)
		if got := strings.Join(strings.Fields(string(text)), " "); got != want {
			t.Errorf("%s: threads %q (%v), want %q", argument, got, err, want)
		}
	}
}
