package runtime_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/builder/gobuild"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime"
)

func goServerSpec(t *testing.T) runtime.Spec {
	need.Long(t) // it compiles a patched standard library
	inputs.Tree(t, "testdata/goroutines")
	module, err := gobuild.Build(t.Context(), gobuild.Config{Dir: "testdata/goroutines", Package: "."})
	if err != nil {
		t.Fatal(err)
	}
	return runtime.Spec{Wasm: module.Wasm, Isolation: "server"}
}

func TestStoppedGoServerWaitsForTheGoroutinesOfRequests(t *testing.T) {
	spec := goServerSpec(t)
	f := newResidentFixture(t, 0)
	f.loadSpec("old", spec)
	f.loadSpec("new", spec)

	for path, want := range map[string]string{
		"/":        "",
		"/later":   "finished",
		"/forever": "perigee: the instance has stopped, and goroutines that requests started in main.forever did not finish within 5s: use a queue for such work",
	} {
		// Each path has its own key, whose instance of the new revision keeps running.
		running := f.instances.Load() + 1
		f.expect("old", path, path, "")
		f.expect("new", path, "/", "")
		poll.Within(t, 20*time.Second, "the old instance to end", func() bool { return f.instances.Load() == running })

		var lines []string
		for len(f.lines) > 0 {
			lines = append(lines, (<-f.lines).Text)
		}
		if got := strings.Join(lines, "\n"); got != want {
			t.Errorf("%s: the log has %q, want %q", path, got, want)
		}
	}
}

func TestGoexitInAGoServerFailsOnlyItsRequest(t *testing.T) {
	spec := goServerSpec(t)
	f := newResidentFixture(t, 0)
	f.loadSpec("a", spec)
	f.expect("a", "key", "/", "")

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, _, err := f.invoke(ctx, "a", "key", get("/goexit"))
	if err == nil || !strings.Contains(err.Error(), "abort Handler") {
		t.Errorf("got %v, want an aborted request", err)
	}
	f.expect("a", "key", "/", "")
}
